package dev.lockstep.colo.store;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.machine.DiskIdentity;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// How a node recognises real loop devices.
@NeedsRoot
class DeviceMarksTest {
    private static final int SIZE = 1 << 20;

    @TempDir
    private Path directory;

    private final List<String> loops = new ArrayList<>();

    private Path attach(String name, int offset) throws Exception {
        Path file = Files.write(directory.resolve(name), new byte[SIZE]);
        loops.add(Host.run("losetup", "--find", "--show", "--offset=" + offset, file.toString())
                .strip());
        return Path.of(loops.getLast());
    }

    @AfterEach
    void detach() throws Exception {
        for (String loop : loops) {
            Host.run("losetup", "--detach", loop);
        }
    }

    /// Reads the marks under one name, whichever device it is.
    private DiskMarks marks(Path device) throws IOException {
        Files.deleteIfExists(directory.resolve("disk"));
        return DiskMarks.read(Disks.lone(Files.createSymbolicLink(directory.resolve("disk"), device), null));
    }

    private DiskIdentity compare(String recorded, Path device) throws IOException {
        return marks(device).compare(recorded.lines().toList(), List.of((long) SIZE));
    }

    @Test
    void a_device_is_recognised_by_its_file_and_offset_and_not_by_its_number() throws Exception {
        String recorded = marks(attach("a", 0)).text();

        assertEquals(DiskIdentity.SAME, compare(recorded, attach("a", 0)));
        assertEquals(DiskIdentity.CHANGED, compare(recorded, attach("a", 4096)));
        assertEquals(DiskIdentity.CHANGED, compare(recorded, attach("b", 0)));
    }

    @Test
    void deleted_files_of_one_name_are_told_apart() throws Exception {
        Path first = attach("a", 0);
        Files.delete(directory.resolve("a"));
        Path second = attach("a", 0);
        Files.delete(directory.resolve("a"));

        assertEquals(DiskIdentity.SAME, compare(marks(first).text(), first));
        assertEquals(DiskIdentity.CHANGED, compare(marks(first).text(), second));
    }

    @Test
    void a_device_that_a_release_has_recorded_by_its_path_does_not_count_as_replaced() throws Exception {
        assertEquals(DiskIdentity.UNKNOWN, compare("disk " + directory.resolve("disk"), attach("a", 0)));
    }
}
