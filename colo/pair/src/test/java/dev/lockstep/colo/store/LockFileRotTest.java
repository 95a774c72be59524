package dev.lockstep.colo.store;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Slow;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Standing;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// A lock file with a wrong byte either still shows the right facts, or counts as deleted.
class LockFileRotTest {
    private static final long SIZE = 4096;
    private static final DurableRecord RECORD =
            new DurableRecord(Standing.FOLLOWING, Identity.first(new Nonce(1, 2)), false, true);

    private Path state;
    private Disks disks;
    private String whileRunning;

    @BeforeEach
    void runNode(@TempDir(factory = MemoryTempDir.class) Path directory) throws IOException {
        state = directory.resolve("state");
        disks = Disks.lone(Files.write(directory.resolve("disk"), new byte[(int) SIZE]), null);
        try (StateFile file = open("raw")) {
            StateFiles.store(file, RECORD);
            whileRunning = Files.readString(state);
        }
    }

    @Slow
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void no_wrong_byte_is_taken_for_a_fact(boolean hasCrashed) throws IOException {
        if (hasCrashed) {
            Files.writeString(state, whileRunning);
        }
        byte[] whole = Files.readAllBytes(state);
        for (int at = 0; at < whole.length; at++) {
            // These change a digit or a letter, the case of a letter, and the validity of the UTF-8.
            for (int bit : new int[] {0x01, 0x20, 0x80}) {
                byte[] rotten = whole.clone();
                rotten[at] ^= (byte) bit;
                Files.write(state, rotten);
                assertHarmless("bit %#x of byte %d".formatted(bit, at));
            }
        }
    }

    private void assertHarmless(String place) throws IOException {
        List<String> peeked = LockFile.peek(state);
        assertTrue(peeked.isEmpty() || peeked.contains("format raw"), place);
        try (StateFile file = assertDoesNotThrow(() -> open("raw"), place)) {
            boolean isSame = file.diskIdentity() == DiskIdentity.SAME;
            assertEquals(Optional.of(isSame ? RECORD : RECORD.opened()), file.record(), place);
            assertFalse(file.isDamaged(), place);
            assertFalse(file.isForeign(disks.all().getFirst()), place);
            if (isSame) {
                List<String> facts = List.of("size 4096 bytes", "format raw", "window offset=0");
                assertTrue(LockFile.peek(state).containsAll(facts), place);
            }
            StateFiles.store(file, RECORD);
        }
        assertEquals(DiskIdentity.SAME, identity(), place);
    }

    @Test
    void the_file_of_an_earlier_release_counts_and_gets_a_checksum() throws IOException {
        replace("crc32c .*\n", "");
        assertThrows(IOException.class, () -> open("qcow2"));
        assertEquals(DiskIdentity.SAME, identity());

        replace("format raw", "format rav");

        assertEquals(DiskIdentity.CHANGED, identity());
    }

    @Test
    void lines_that_an_earlier_release_has_appended_count() throws IOException {
        Files.writeString(state, whileRunning + "size 8192 bytes\n");
        try (StateFile file = open("raw")) {
            assertTrue(file.isDamaged());
        }
    }

    @Test
    void the_disk_is_recognised_after_an_earlier_release_was_started_with_another() throws IOException {
        replace("(?m)^lock .*\n", "");
        assertEquals(DiskIdentity.SAME, identity());
    }

    @Test
    void a_restart_does_not_grow_the_file() throws IOException {
        String before = Files.readString(state);
        try (StateFile file = open("raw")) {
            StateFiles.store(file, RECORD);
        }
        assertEquals(before, Files.readString(state));
    }

    private void replace(String regex, String replacement) throws IOException {
        Files.writeString(state, Files.readString(state).replaceAll(regex, replacement));
    }

    private DiskIdentity identity() throws IOException {
        try (StateFile file = open("raw")) {
            return file.diskIdentity();
        }
    }

    private StateFile open(String format) throws IOException {
        return StateFile.open(state, DiskMarks.read(disks).withFormats(List.of(format)), () -> List.of(SIZE));
    }
}
