package dev.lockstep.colo.store;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.colo.Disks;
import dev.lockstep.colo.machine.DiskIdentity;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.OptionalLong;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// How a node reads the lock files of releases that have recorded no time of birth, or no size.
class EarlyLockFileTest {
    private static final int SIZE = 4096;

    private Path file;
    private DiskMarks marks;

    @BeforeEach
    void create(@TempDir Path directory) throws IOException {
        file = Files.write(directory.resolve("disk"), new byte[SIZE]);
        marks = DiskMarks.read(Disks.lone(file, "raw"));
    }

    @ParameterizedTest
    @CsvSource({"true, true, SAME", "false, true, SAME", "true, false, CHANGED", "false, false, UNKNOWN"})
    void a_file_without_a_time_of_birth_is_recognised_by_its_place_and_its_inode(
            boolean isInPlace, boolean hasInode, DiskIdentity expected) throws IOException {
        long inode = (long) Files.getAttribute(file, "unix:ino") + (hasInode ? 0 : 1);
        String recorded = "disk %s\nfile (dev=1,ino=%d)\n".formatted(isInPlace ? file : "/elsewhere", inode);

        List<String> lines = marks.normalize(recorded, OptionalLong.empty());

        assertEquals(expected, marks.compare(lines, List.of((long) SIZE)));
    }

    @Test
    void an_empty_lock_file_describes_no_disk() {
        assertEquals(List.of(), marks.normalize("", OptionalLong.empty()));
    }

    @Test
    void the_larger_of_the_sizes_at_the_stop_and_in_the_bitmap_replaces_a_missing_size() throws IOException {
        String stopped = marks.text() + marks.modificationTimes(marks.text(), List.of(2048L));

        assertEquals(OptionalLong.empty(), size(marks.text(), OptionalLong.empty()));
        assertEquals(OptionalLong.of(1024), size(marks.text(), OptionalLong.of(1024)));
        assertEquals(OptionalLong.of(2048), size(stopped, OptionalLong.of(1024)));
        assertEquals(OptionalLong.of(SIZE), size(stopped, OptionalLong.of(SIZE)));
        assertEquals(OptionalLong.of(512), size("size 512 bytes\n" + stopped, OptionalLong.of(SIZE)));
    }

    private OptionalLong size(String recorded, OptionalLong bitmapBytes) {
        return marks.recordedSizes(marks.normalize(recorded, bitmapBytes)).getFirst();
    }
}
