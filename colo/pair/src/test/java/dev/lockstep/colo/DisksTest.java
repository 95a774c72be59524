package dev.lockstep.colo;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class DisksTest {
    private static Disks disks(int count) {
        return new Disks(IntStream.range(0, count)
                .mapToObj(it -> new Disks.Disk("d" + it, it + ".raw", "raw"))
                .toList());
    }

    @Test
    void the_files_of_a_node_follow_its_most_private_disk(@TempDir Path directory) throws IOException {
        List<Disks.Disk> all = new ArrayList<>();
        for (String mode : List.of("rw-r--r--", "rw-------", "rw-r-----")) {
            Path file = Files.createFile(directory.resolve(mode));
            Files.setPosixFilePermissions(file, PosixFilePermissions.fromString(mode));
            all.add(new Disks.Disk(mode, file.toString(), "raw"));
        }
        assertEquals(directory.resolve("rw-------"), new Disks(all).mostPrivateFile());
        all.add(new Disks.Disk("remote", "nbd+unix:///?socket=none", "raw"));
        assertNull(new Disks(all).mostPrivateFile());
    }

    @Test
    void a_pair_has_up_to_32_disks() {
        assertEquals(32, disks(32).all().size());
        assertEquals(
                "a pair has 1 to 32 disks, not 33",
                assertThrows(IllegalArgumentException.class, () -> disks(33)).getMessage());
    }
}
