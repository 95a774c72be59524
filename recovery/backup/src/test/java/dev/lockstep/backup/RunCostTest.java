package dev.lockstep.backup;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Closer;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.filter.ResizableFilter;
import dev.lockstep.block.luks.LuksVolume;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// What backups, prunes and verifications read and write in a directory that is large enough for deferred merges.
@Slow
@Timeout(value = 10, unit = TimeUnit.MINUTES)
class RunCostTest extends RepositoryFixture {
    private final Workload workload = new Workload(this);

    /// The file operations that succeed before all others fail, as if the command had been killed.
    private final AtomicInteger operationsLeft = new AtomicInteger(Integer.MAX_VALUE);

    private final class CountingFiles extends RepositoryFiles {
        private void count(int bytes) throws BlockException {
            if (operationsLeft.decrementAndGet() < 0) {
                throw new BlockException(BlockException.Kind.IO, "killed");
            }
            workload.writtenBytes.addAndGet(bytes);
        }

        @Override
        public BlockDevice create(Path file) throws IOException {
            return new ResizableFilter(super.create(file)) {
                @Override
                public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                    count(source.remaining());
                    super.write(offset, source, flags);
                }

                @Override
                public void close() throws BlockException {
                    child.close();
                }
            };
        }

        @Override
        public void write(Path file, byte[] bytes) throws IOException {
            count(bytes.length);
            super.write(file, bytes);
        }

        @Override
        public void rename(Path from, Path to) throws IOException {
            count(0);
            super.rename(from, to);
        }

        @Override
        public void delete(Path file) throws IOException {
            count(0);
            super.delete(file);
        }
    }

    private Path directory() {
        return tempDir.resolve("repo");
    }

    @Override
    Location location() throws IOException {
        return Location.parse(directory().toString(), null);
    }

    @Override
    Repository open(Repository.Access access) throws IOException {
        return workload.countReads(new Repository(directory(), access, new CountingFiles(), key));
    }

    @Test
    @NeedsPeers
    void a_hundred_runs_cost_what_has_changed() throws Exception {
        the_bounds_hold_for_each_kind_of_image_change_and_retention("plain", 8, Workload.Changes.SCATTERED, 1, 0);
    }

    @ParameterizedTest
    @NeedsPeers
    @SoakOnly
    @CsvSource({
        "plain, 64, SEQUENTIAL, 2, 0",
        "plain, 8, REPEATED, 2, 0",
        "plain, 8, SCATTERED, 30, 0",
        "plain, 8, SCATTERED, 7, 4",
        "plain, 8, REPEATED, 7, 4",
        "compressed, 12, SCATTERED, 7, 0",
        "encrypted, 48, SCATTERED, 2, 0",
        "plain, 8, SCATTERED, 90, 0"
    })
    void the_bounds_hold_for_each_kind_of_image_change_and_retention(
            String kind, int clusters, Workload.Changes changes, int days, int weeksAndMonths) throws Exception {
        Path keyFile = Files.writeString(tempDir.resolve("key"), "0123456789abcdef".repeat(4));
        compress = kind.equals("compressed");
        key = kind.equals("encrypted") ? new EncryptionKey(keyFile) : null;
        workload.assertBounds(clusters, changes, new Retention(0, 0, days, weeksAndMonths, weeksAndMonths));
        assertClean();
        workload.assertReadByQemu(directory(), keyFile);
    }

    @Test
    void a_random_key_is_not_stretched_for_each_image() throws Exception {
        key = new EncryptionKey(Files.writeString(tempDir.resolve("key"), "0123456789abcdef".repeat(4)));
        backUp("s", contents(CLUSTER), null);
        try (Repository repository = open(Repository.Access.READ);
                Closer images = new Closer()) {
            assertEquals(
                    1000,
                    LuksVolume.header(repository.openFile("000001-a.qcow2", images), CLUSTER)
                            .digestRounds());
        }
    }

    /// Takes a full backup of 8 MiB, and returns the disk.
    private byte[] start() throws Exception {
        byte[] disk = new byte[8 * MIB];
        random.nextBytes(disk);
        backUp("s", disk, null);
        return disk;
    }

    private static void flip(Path file, long offset) throws IOException {
        try (RandomAccessFile bytes = new RandomAccessFile(file.toFile(), "rwd")) {
            bytes.seek(offset);
            int value = bytes.read();
            bytes.seek(offset);
            bytes.write(value ^ 1);
        }
    }

    private void flip(int id) throws IOException {
        flip(directory().resolve(Manifest.fileName(id, "a")), CLUSTER + 5);
    }

    private List<String> chain() throws IOException {
        Manifest manifest = Repository.readManifest(location());
        return manifest.chain(manifest.heads().getFirst().file());
    }

    @Test
    void a_damaged_increment_or_new_chain_does_not_displace_an_intact_backup() throws Exception {
        byte[] disk = start();
        backUp("s", disk, "s", change(disk, 0, 1, 1));
        backUp("s", disk, "s", change(disk, MIB, 1, 1));
        flip(2);
        assertError("000002-a.qcow2 does not match", () -> prune(1));
        flip(2);
        assertEquals(List.of(1, 2, 3), assertRestorable(location()));
        prune(1);
        assertEquals(3, chain().size());

        backUp("s", disk, null);
        flip(4);
        assertError("000004-a.qcow2 does not match", () -> prune(1));
        flip(4);
        assertEquals(List.of(3, 4), assertRestorable(location()));
    }

    @Test
    void a_merge_does_not_certify_a_damaged_base() throws Exception {
        byte[] disk = start();
        backUp("s", disk, "s", change(disk, MIB, 7 * MIB, 1));
        backUp("s", disk, "s", change(disk, MIB, 7 * MIB, 2));
        flip(1);
        assertError("is damaged (000001-a.qcow2 does not match", () -> prune(1));
        flip(1);
        assertEquals(List.of(1, 2, 3), assertRestorable(location()));
        assertClean();
    }

    @Test
    void a_prune_that_is_killed_at_any_step_damages_nothing_and_is_completed() throws Exception {
        byte[] disk = start();
        boolean killed = true;
        for (int step = 0; killed; step += Rounds.stride(5)) {
            backUp("s", disk, "s", change(disk, 0, 5 * MIB, step + 1));
            prune(1);
            assertEquals(2, chain().size());
            int id = backUp("s", disk, "s", change(disk, 2 * MIB, 5 * MIB, step + 100));
            operationsLeft.set(step);
            try {
                prune(1);
            } catch (IOException e) {
                assertTrue(operationsLeft.get() < 0, e::toString);
            }
            killed = operationsLeft.getAndSet(Integer.MAX_VALUE) < 0;
            assertEquals(id, assertRestorable(location()).getLast());
            prune(1);
            assertEquals(1, chain().size());
            assertClean();
            expected.clear();
        }
    }

    @Test
    void a_reader_postpones_only_merges_and_deletions() throws Exception {
        byte[] disk = start();
        backUp("s", disk, null);
        backUp("s", disk, "s", change(disk, 0, 5 * MIB, 1));
        try (Repository reader = open(Repository.Access.READ)) {
            prune(1);
            assertEquals(List.of(3), assertRestorable(location()));
            backUp("s", disk, "s", change(disk, 0, 5 * MIB, 2));
            prune(1);
            assertEquals(List.of(1, 2, 3), assertRestorable(reader));
        }
        prune(1);
        assertEquals(List.of("000004-a.qcow2"), chain());
        assertClean();
    }

    @Test
    void merged_increments_keep_their_zeroes() throws Exception {
        byte[] disk = start();
        backUp("s", disk, "s", change(disk, MIB, MIB, 0));
        for (int run = 1; run <= 7; run++) {
            backUp("s", disk, "s", change(disk, 0, CLUSTER, run));
        }
        prune(1);
        assertEquals(List.of("000009-a.qcow2", "000001-a.qcow2"), chain());
        assertEquals(List.of(9), assertRestorable(location()));
    }

    @Test
    @NeedsRoot
    void deferred_merges_leave_space_for_an_unusually_large_increment() throws Exception {
        String mount = Files.createDirectory(directory()).toString();
        Host.run("mount", "-t", "tmpfs", "-o", "size=85M", "none", mount);
        try {
            byte[] disk = new byte[32 * MIB];
            random.nextBytes(disk);
            backUp("s", disk, null);
            for (int run = 0; run <= 16; run++) {
                expected.clear();
                backUp("s", disk, "s", change(disk, run * MIB, run < 16 ? MIB : 6 * MIB, 1));
                prune(1);
            }
            assertTrue(chain().size() < 16, reported::toString);
            assertEquals(List.of(18), assertRestorable(location()));
        } finally {
            Host.run("umount", "--lazy", mount);
        }
    }

    @Test
    @NeedsRoot
    void images_are_merged_before_an_increment_that_leaves_no_space_for_that() throws Exception {
        String mount = Files.createDirectory(directory()).toString();
        Host.run("mount", "-t", "tmpfs", "-o", "size=88M", "none", mount);
        try {
            byte[] disk = new byte[32 * MIB];
            random.nextBytes(disk);
            backUp("s", disk, null);
            for (int run = 0; run < 11; run++) {
                expected.clear();
                backUp("s", disk, "s", change(disk, run * MIB, MIB, 1));
                prune(1);
            }
            assertEquals(12, chain().size());
            backUp("s", disk, "s", change(disk, 12 * MIB, 16 * MIB, 1));
            assertEquals(2, chain().size());
            prune(1);
            assertEquals(List.of(13), assertRestorable(location()));
        } finally {
            Host.run("umount", "--lazy", mount);
        }
    }

    @ParameterizedTest
    @NeedsRoot
    @CsvSource({"plain, prune", "plain, compact", "plain, backup", "compressed, prune", "encrypted, prune"})
    void a_repository_that_is_too_full_for_its_merge_frees_its_overwritten_data(String kind, String command)
            throws Exception {
        compress = kind.equals("compressed");
        Path keyFile = Files.writeString(tempDir.resolve("key"), "0123456789abcdef".repeat(4));
        key = kind.equals("encrypted") ? new EncryptionKey(keyFile) : null;
        String mount = Files.createDirectory(directory()).toString();
        Host.run("mount", "-t", "tmpfs", "-o", "size=100M", "none", mount);
        try {
            byte[] disk = new byte[16 * MIB];
            random.nextBytes(disk);
            backUp("s", disk, null);
            for (int run = 0; run < 3; run++) {
                // The increments overlap, and have both data and zeroes.
                int start = run * 3 * MIB + random.nextInt(16) * CLUSTER;
                System.arraycopy(contents(4 * MIB), 0, disk, start, 4 * MIB);
                backUp("s", disk, "s", Extent.of(start, 4 * MIB, Extent.Kind.DATA));
            }
            if (command.equals("backup")) {
                prune(2);
            }
            long free = key == null ? 9 * MIB + MIB / 2 : 12 * MIB;
            Files.write(
                    directory().resolve("filler"),
                    new byte
                            [(int) (directory().toFile().getUsableSpace()
                                    - (command.equals("backup") ? 10 * MIB : free))]);
            switch (command) {
                case "backup" -> backUp("s", disk, "s", change(disk, 0, 12 * MIB, 1));
                case "prune" -> prune(1);
                default -> {
                    try (Repository repository = open(Repository.Access.PRUNE)) {
                        Pruner pruner = new Pruner(repository, _ -> true, reported::add);
                        pruner.enableCompaction();
                        pruner.prune((manifest, _) -> List.of(manifest.backups().getLast()));
                    }
                }
            }
            assertTrue(reported.contains("dropping the overwritten data of 000001-a.qcow2"), reported::toString);
            assertEquals(command.equals("backup") ? List.of(3, 4, 5) : List.of(4), assertRestorable(location()));
        } finally {
            Host.run("umount", "--lazy", mount);
        }
    }

    @Test
    @NeedsRoot
    void no_data_is_dropped_below_a_damaged_image() throws Exception {
        String mount = Files.createDirectory(directory()).toString();
        Host.run("mount", "-t", "tmpfs", "-o", "size=20M", "none", mount);
        try {
            byte[] disk = start();
            backUp("s", disk, "s", change(disk, 0, 6 * MIB, 1));
            flip(1);
            assertError("000001-a.qcow2 does not match", () -> prune(1));
            flip(1);
            assertEquals(List.of(1, 2), assertRestorable(location()));
        } finally {
            Host.run("umount", "--lazy", mount);
        }
    }

    @Test
    void the_space_of_discarded_data_is_freed() throws Exception {
        byte[] disk = start();
        backUp("s", disk, "s", change(disk, 0, 7 * MIB, 0));
        for (int run = 0; run < 7; run++) {
            backUp("s", disk, "s");
            prune(1);
        }
        assertEquals(1, chain().size());
        assertEquals(List.of(9), assertRestorable(location()));
    }

    @Test
    void the_chain_of_a_disk_of_2_tib_stays_short_without_a_copy_of_its_full_image() throws Exception {
        byte[] data = new byte[MIB];
        random.nextBytes(data);
        try (FileDevice disk = FileDevice.inMemory("disk", 2L << 40)) {
            for (long at = 0; at < 150L * MIB; at += MIB) {
                disk.write(at, ByteBuffer.wrap(data), WriteFlag.NONE);
            }
            for (long run = 1; run <= 105; run++) {
                disk.write(run << 34, ByteBuffer.wrap(data), WriteFlag.NONE);
                try (Repository repository = open(Repository.Access.CREATE)) {
                    var _ = request("s", disk, "s", Extent.of(run << 34, MIB, Extent.Kind.DATA))
                            .writeTo(repository, reported::add);
                }
                prune(2);
            }
        }
        assertEquals("000001-a.qcow2", chain().getLast());
        assertTrue(chain().size() < 30, reported::toString);
        try (Repository repository = open(Repository.Access.READ);
                Closer images = new Closer()) {
            BlockDevice restored = repository.openChain(chain().getFirst(), images);
            for (long run = 0; run <= 105; run++) {
                ByteBuffer read = ByteBuffer.allocate(MIB);
                restored.read(run << 34, read);
                assertArrayEquals(data, read.array());
            }
        }
    }

    @Test
    @NeedsRoot
    void a_small_file_system_is_merged_while_that_still_fits() throws Exception {
        String mount = Files.createDirectory(directory()).toString();
        Host.run("mount", "-t", "tmpfs", "-o", "size=21M", "none", mount);
        try {
            byte[] disk = start();
            for (int run = 1; run <= 20; run++) {
                expected.clear();
                backUp("s", disk, "s", change(disk, run % 8 * MIB, MIB, run));
                prune(1);
            }
            assertEquals(List.of(21), assertRestorable(location()));
            Path filler = Files.write(
                    directory().resolve("filler"),
                    new byte[(int) directory().toFile().getUsableSpace() - 5 * MIB]);
            backUp("s", disk, "s", change(disk, 0, 3 * MIB, 99));
            assertError("are free", () -> prune(1));
            assertError("are free", () -> prune(1));
            Files.delete(filler);
            Host.run("mount", "-o", "remount,size=26M", mount);
            prune(1);
            assertEquals(List.of(22), assertRestorable(location()));
        } finally {
            Host.run("umount", "--lazy", mount);
        }
    }

    @Test
    @NeedsRoot
    void a_verification_finds_damage_that_the_page_cache_hides() throws Exception {
        Path drive = Files.write(tempDir.resolve("drive"), new byte[16 * MIB]);
        String mount = Files.createDirectory(directory()).toString();
        Host.run("mkfs.ext4", "-q", drive.toString());
        Host.run("mount", "-o", "loop", drive.toString(), mount);
        try {
            backUp("s", "payload.".repeat(CLUSTER).getBytes(StandardCharsets.UTF_8), null);
            try (Repository repository = open(Repository.Access.READ)) {
                String image = chain().getFirst();
                repository.verifyManifest();
                assertNull(new Verifier(repository, Verifier.Depth.CHECKSUM).damage(image));
                byte[] cached = Files.readAllBytes(directory().resolve(image));
                String stored = Files.readString(drive, StandardCharsets.ISO_8859_1);
                flip(drive, stored.indexOf("payload."));
                flip(drive, stored.indexOf(repository.manifest().revision()));
                assertArrayEquals(cached, Files.readAllBytes(directory().resolve(image)));
                assertEquals(
                        image + " does not match its checksum",
                        new Verifier(repository, Verifier.Depth.CHECKSUM).damage(image));
                assertError("is damaged on its drive", repository::verifyManifest);
            }
        } finally {
            Host.run("umount", "--lazy", mount);
        }
    }

    @Test
    @NeedsRoot
    void a_file_system_without_direct_io_is_verified() throws Exception {
        String mount = Files.createDirectory(directory()).toString();
        Host.run("mount", "-t", "ramfs", "none", mount);
        try {
            byte[] _ = start();
            assertEquals(List.of(1), assertRestorable(location()));
            flip(1);
            assertError("does not match", () -> assertRestorable(location()));
        } finally {
            Host.run("umount", "--lazy", mount);
        }
    }
}
