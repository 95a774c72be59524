package dev.lockstep.colo.store;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Slow;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Enrolment;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Ownership;
import dev.lockstep.colo.machine.Standing;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class StateFileTest {
    private static final Identity FIRST = Identity.first(new Nonce(0x0123456789abcdefL, -1));

    private static final Disks DISK = Disks.lone(Path.of("/nowhere/disk.raw"), null);

    @TempDir
    private Path directory;

    private @Nullable Path mounted;

    @AfterEach
    void unmount() throws IOException, InterruptedException {
        if (mounted != null) {
            run("umount", mounted.toString());
        }
    }

    @Test
    void a_new_file_holds_nothing() throws IOException {
        try (StateFile file = StateFiles.open(state(), DISK)) {
            assertEquals(Optional.empty(), file.record());
        }
    }

    @Test
    void every_disk_state_is_read_back() throws IOException {
        long epoch = 0;
        for (Standing standing : Standing.values()) {
            for (boolean flag : new boolean[] {false, true}) {
                Identity identity = FIRST.branch(new Nonce(epoch, 7)).at(++epoch);
                DurableRecord record = new DurableRecord(standing, identity, flag, !flag);
                store(record);
                assertEquals(Optional.of(record), load());
            }
        }
    }

    @Test
    void the_longest_ancestor_list_fits() throws IOException {
        Identity identity = FIRST;
        for (int index = 0; index < Identity.ANCESTORS_MAX * 2; index++) {
            identity = identity.branch(new Nonce(-1, -1 - index));
        }
        DurableRecord record = following(Long.MAX_VALUE).of(identity.at(Long.MAX_VALUE));
        store(record);
        assertEquals(Optional.of(record), load());
        assertSlotHolds(record, 64, 1400, Slot.BYTES);
        assertSlotHolds(record, 253, 5000, Slot.BYTES_MAX);
    }

    private static void assertSlotHolds(DurableRecord record, int nameChars, int membershipChars, int slotBytes) {
        String name = "n".repeat(nameChars);
        Membership largest = new Membership(
                Long.MAX_VALUE,
                name,
                List.of(new Member(name, "l".repeat(membershipChars - 3 * nameChars - 69), "m")),
                Set.of(name),
                Set.of(),
                1,
                Set.of());
        assertEquals(membershipChars, largest.format().length());
        Slot slot = new Slot(
                Long.MAX_VALUE,
                record,
                Optional.of(new Ownership(Long.MAX_VALUE, record.identity().pair())),
                Optional.of(new Enrolment(name, Optional.of(largest))),
                Long.MAX_VALUE,
                Optional.of(record.identity().pair()),
                Optional.empty(),
                0,
                Long.MAX_VALUE,
                0,
                Map.of("", 1L << 40),
                List.of(),
                "0123abcd");
        assertEquals(slotBytes, slot.padded().length);
        assertEquals(Optional.of(slot), Slot.decode(slot.padded()));
    }

    @Test
    void the_read_lease_survives_a_restart_and_a_store_that_does_not_name_it() throws IOException {
        try (StateFile file = StateFiles.open(state(), DISK)) {
            file.store(following(1), DiskIdentity.SAME, Optional.empty(), Optional.empty(), 0, 7);
        }
        store(following(2));
        try (StateFile file = StateFiles.open(state(), DISK)) {
            assertEquals(7, file.leaseNanos());
        }
    }

    @Test
    void the_label_of_the_bitmap_survives_a_restart_and_a_store_that_does_not_set_it() throws IOException {
        try (StateFile file = StateFiles.open(state(), DISK)) {
            file.setBitmapLabel(7);
            StateFiles.store(file, following(1));
        }
        store(following(2));
        try (StateFile file = StateFiles.open(state(), DISK)) {
            assertEquals(7, file.bitmapLabel());
        }
    }

    @Test
    void a_torn_slot_falls_back_to_the_other_slot_which_counts_as_unclean() throws IOException {
        store(following(1));
        store(following(2));
        Path newer = StateFile.slot(state(), 0);
        byte[] whole = Files.readAllBytes(newer);
        for (int length = 0; length < textLength(whole); length++) {
            Files.write(newer, Arrays.copyOf(whole, length));
            assertEquals(Optional.of(following(1).opened()), load(), "torn at " + length);
        }
        Files.write(newer, whole);
        assertEquals(Optional.of(following(2)), load());
    }

    @Slow
    @Test
    void any_flipped_bit_is_noticed() throws IOException {
        store(following(1));
        store(following(2));
        Path newer = StateFile.slot(state(), 0);
        byte[] whole = Files.readAllBytes(newer);
        for (int bit = 0; bit < textLength(whole) * Byte.SIZE; bit++) {
            byte[] flipped = whole.clone();
            flipped[bit / Byte.SIZE] ^= (byte) (1 << (bit % Byte.SIZE));
            Files.write(newer, flipped);
            assertEquals(Optional.of(following(1).opened()), load(), "bit " + bit);
        }
    }

    @Test
    void a_missing_slot_makes_the_other_count_as_unclean() throws IOException {
        store(following(1));
        store(following(2));
        store(following(3));
        Files.delete(StateFile.slot(state(), 1));
        assertEquals(Optional.of(following(2).opened()), load());
    }

    @Test
    void two_damaged_slots_are_rejected_with_a_remedy() throws IOException {
        store(following(1));
        store(following(2));
        for (int slot = 0; slot < 2; slot++) {
            Files.write(StateFile.slot(state(), slot), new byte[] {'x'});
        }
        IOException refused = assertThrows(IOException.class, () -> StateFiles.open(state(), DISK));
        assertTrue(refused.toString().contains("damaged in both slots"), refused.toString());
        assertTrue(refused.toString().contains("run a full resync"), refused.toString());
    }

    @Test
    void a_crash_while_writing_the_first_record_leaves_no_record() throws IOException {
        Files.write(directory.resolve("disk.lockstep.tmp"), new byte[] {'l', 'o'});
        assertEquals(Optional.empty(), load());
        store(following(1));
        assertEquals(Optional.of(following(1)), load());
    }

    @Test
    void a_store_changes_only_the_older_slot_and_keeps_the_file_size() throws IOException {
        try (StateFile file = StateFiles.open(state(), DISK)) {
            StateFiles.store(file, following(1));
            for (int epoch = 2; epoch < 10; epoch++) {
                Path kept = StateFile.slot(state(), (epoch + 1) % 2);
                byte[] before = Files.readAllBytes(kept);
                StateFiles.store(file, following(epoch * 1_000_000L));
                assertArrayEquals(before, Files.readAllBytes(kept));
                assertEquals(Slot.BYTES, Files.size(StateFile.slot(state(), epoch % 2)));
            }
        }
    }

    @Test
    void a_huge_slot_is_not_read_whole() throws IOException {
        store(following(1));
        store(following(2));
        Files.write(StateFile.slot(state(), 0), new byte[1 << 20]);
        assertEquals(Optional.of(following(1).opened()), load());
    }

    @Test
    void a_second_opener_in_this_process_is_refused() throws IOException {
        try (StateFile first = StateFiles.open(state(), DISK)) {
            IOException refused = assertThrows(IOException.class, () -> StateFiles.open(state(), DISK));
            assertTrue(refused.toString().contains("in use by another process"));
            StateFiles.store(first, following(1));
        }
        assertEquals(Optional.of(following(1)), load());
    }

    @Test
    void a_second_process_is_refused() throws IOException, InterruptedException {
        try (StateFile first = StateFiles.open(state(), DISK)) {
            Process second = new ProcessBuilder(
                            Path.of(System.getProperty("java.home"), "bin", "java")
                                    .toString(),
                            "-cp",
                            System.getProperty("java.class.path"),
                            Opener.class.getName(),
                            state().toString())
                    .redirectErrorStream(true)
                    .start();
            String output = new String(second.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
            assertTrue(second.waitFor(1, TimeUnit.MINUTES));
            assertTrue(output.contains("in use by another process"), output);
            StateFiles.store(first, following(1));
        }
    }

    @Test
    @NeedsRoot
    void records_after_the_first_can_be_stored_on_a_full_file_system() throws IOException, InterruptedException {
        Path small = mountSmall();
        try (StateFile file = StateFiles.open(small.resolve("disk.lockstep"), DISK)) {
            StateFiles.store(file, following(1));
            fill(small.resolve("filler"));
            for (long epoch = 2; epoch < 10; epoch++) {
                // The program that filled the file system also takes any space that a store releases.
                StateFiles.store(file, following(epoch));
                fill(small.resolve("more" + epoch));
            }
        }
        try (StateFile file = StateFiles.open(small.resolve("disk.lockstep"), DISK)) {
            assertEquals(Optional.of(following(9)), file.record());
        }
    }

    @Test
    @NeedsRoot
    void the_first_record_on_a_full_file_system_is_stored_or_fails_with_an_error()
            throws IOException, InterruptedException {
        Path small = mountSmall();
        Path path = small.resolve("disk.lockstep");
        fill(small.resolve("filler"));
        IOException refused = assertThrows(IOException.class, () -> StateFiles.open(path, DISK));
        assertTrue(refused.toString().contains("No space left"), refused.toString());
        assertTrue(refused.toString().contains(path.toString()), refused.toString());
        Files.delete(small.resolve("filler"));
        try (StateFile file = StateFiles.open(path, DISK)) {
            fill(small.resolve("filler"));
            StateFiles.store(file, following(1));
            assertEquals(Optional.of(following(1)), file.record());
        }
    }

    @Test
    void a_file_of_another_kind_is_refused_and_stays_as_it_is() throws IOException {
        byte[] image = new byte[1 << 20];
        Files.write(state(), image);
        IOException refused = assertThrows(IOException.class, () -> StateFiles.open(state(), DISK));
        assertTrue(refused.toString().contains("not a Lockstep state file"), refused.toString());
        assertArrayEquals(image, Files.readAllBytes(state()));
        Path device = Path.of("/dev/null");
        refused = assertThrows(IOException.class, () -> StateFiles.open(device, DISK));
        assertTrue(refused.toString().contains("not a Lockstep state file"), refused.toString());
    }

    @Test
    void the_error_names_a_missing_directory() {
        Path path = directory.resolve("nowhere").resolve("disk.lockstep");
        IOException refused = assertThrows(IOException.class, () -> StateFiles.open(path, DISK));
        assertTrue(refused.toString().contains(path.toString()), refused.toString());
    }

    @Test
    void a_replaced_disk_counts_as_unclean_but_a_renamed_disk_stays_clean() throws IOException {
        Path disk = Files.createFile(directory.resolve("disk.raw"));
        DurableRecord clean = following(3);
        store(disk, clean);
        Path renamed = Files.move(disk, directory.resolve("renamed.raw"));
        assertEquals(Optional.of(clean), load(renamed));
        Path copy = Files.createFile(directory.resolve("copy.raw"));
        for (int start = 0; start < 2; start++) {
            assertEquals(Optional.of(clean.opened()), load(copy));
        }
        store(copy, clean);
        assertEquals(Optional.of(clean), load(copy));
        assertEquals(Optional.of(clean.opened()), load(renamed));
    }

    @Test
    void a_disk_that_was_too_small_stays_damaged_when_it_has_grown_again() throws IOException {
        crashWith(8192);
        assertEquals(DiskIdentity.SAME, identityWith(16384));
        assertEquals(DiskIdentity.CHANGED, identityWith(8192));
        assertEquals(DiskIdentity.CHANGED, identityWith(32768));
        crashWith(8192);
        assertEquals(DiskIdentity.SAME, identityWith(8192));
    }

    @Test
    void the_write_intent_bitmap_shows_the_size_that_an_earlier_release_has_not_recorded() throws IOException {
        crashWith(8192);
        String earlier = Files.readString(state()).replaceAll("(size|crc32c) .*\n", "");
        Files.writeString(state(), earlier);
        try (StateFile file = open(4096)) {
            assertFalse(file.knowsSizes());
        }
        Files.writeString(state(), earlier);
        WriteIntentFile.open(StateFile.bitmap(state()), 8192).close();
        assertEquals(DiskIdentity.CHANGED, identityWith(4096));
    }

    /// Opens the state of one file, whose disk has this size.
    private StateFile open(long diskBytes) throws IOException {
        Path disk = directory.resolve("disk.raw");
        if (!Files.exists(disk)) {
            Files.createFile(disk);
        }
        return StateFile.open(state(), DiskMarks.read(Disks.lone(disk, null)), () -> List.of(diskBytes));
    }

    /// Stores a record, and leaves the files as a crash would.
    private void crashWith(long diskBytes) throws IOException {
        try (StateFile file = open(diskBytes)) {
            StateFiles.store(file, following(1));
        }
        Files.writeString(state(), Files.readString(state()).replaceAll("(?s)stopped .*", ""));
    }

    private DiskIdentity identityWith(long diskBytes) throws IOException {
        try (StateFile file = open(diskBytes)) {
            return file.diskIdentity();
        }
    }

    /// Returns the length of a slot's text, without the padding of empty lines.
    private static int textLength(byte[] slot) {
        return new String(slot, StandardCharsets.US_ASCII).stripTrailing().length();
    }

    private void store(Path disk, DurableRecord record) throws IOException {
        try (StateFile file = StateFiles.open(state(), Disks.lone(disk, null))) {
            StateFiles.store(file, record);
            StateFiles.store(file, record);
        }
    }

    private Optional<DurableRecord> load(Path disk) throws IOException {
        try (StateFile file = StateFiles.open(state(), Disks.lone(disk, null))) {
            return file.record();
        }
    }

    private Path state() {
        return directory.resolve("disk.lockstep");
    }

    private void store(DurableRecord record) throws IOException {
        try (StateFile file = StateFiles.open(state(), DISK)) {
            StateFiles.store(file, record);
            assertEquals(Optional.of(record), file.record());
        }
    }

    private Optional<DurableRecord> load() throws IOException {
        try (StateFile file = StateFiles.open(state(), DISK)) {
            return file.record();
        }
    }

    private static DurableRecord following(long epoch) {
        return new DurableRecord(Standing.FOLLOWING, FIRST.at(epoch), false, true);
    }

    private Path mountSmall() throws IOException, InterruptedException {
        Path small = Files.createDirectory(directory.resolve("small"));
        run("mount", "-t", "tmpfs", "-o", "size=32k", "tmpfs", small.toString());
        mounted = small;
        return small;
    }

    private static void fill(Path file) {
        assertThrows(IOException.class, () -> Files.write(file, new byte[1 << 20]));
    }

    private static void run(String... command) throws IOException, InterruptedException {
        Process process = new ProcessBuilder(command).redirectErrorStream(true).start();
        String output = new String(process.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
        assertEquals(0, process.waitFor(), String.join(" ", command) + ": " + output);
    }

    /// Another process that opens the same state.
    static final class Opener {
        private Opener() {}

        /// Opens the state file named by the argument, and prints the result.
        public static void main(String[] arguments) {
            try (StateFile file = StateFiles.open(Path.of(arguments[0]), DISK)) {
                System.out.println("opened " + file.record());
            } catch (IOException e) {
                System.out.println(e.getMessage());
            }
        }
    }
}
