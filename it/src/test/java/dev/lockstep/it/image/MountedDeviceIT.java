package dev.lockstep.it.image;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Checks that commands which overwrite a block device reject a mounted one.
@NeedsRoot
class MountedDeviceIT {
    private static final String SECONDARY = "colo secondary --name vm -f raw --disk DEVICE --state DIR/state"
            + " --buffers ram --listen unix:DIR/link --export unix:DIR/sock --monitor unix:DIR/monitor";

    @TempDir
    Path directory;

    private String device = "";

    @BeforeEach
    void createDevice() throws IOException {
        Files.createDirectory(directory.resolve("mount"));
        Peer.run(words("mkfs.ext4 -q DIR/fs 32M")).expectSuccess();
        device = Peer.run(words("losetup --find --show DIR/fs"))
                .expectSuccess()
                .output()
                .strip();
    }

    @AfterEach
    void removeDevice() {
        Peer.run(words("umount DIR/mount"));
        Peer.run(words("losetup -d DEVICE"));
    }

    @Test
    void a_mounted_device_is_not_overwritten() throws IOException {
        Peer.run(words("tar -xf " + Lockstep.ROOT + "/it/api/6276c36c-files.tar.gz -C DIR backup"))
                .expectSuccess();
        Peer.run(words("mount DEVICE DIR/mount")).expectSuccess();
        for (String command : List.of(
                "backup restore --repo DIR/backup/backups --force DEVICE",
                "copy DIR/backup/disk.raw DEVICE",
                "agent --name vm --hub unix:DIR/hub --state DIR/agent --export unix:DIR/sock --disk V:raw=DEVICE",
                "quorum create --dir DIR data DEVICE DIR/second",
                "io -f raw -c flush quorum:2/2,state=off:DEVICE:DIR/backup/disk.raw",
                SECONDARY)) {
            Peer.Result result = Lockstep.run(words(command));
            assertEquals(1, result.exit(), result::toString);
            assertTrue(result.errors().contains("the device is mounted"), result::toString);
        }
        // Reading is allowed.
        Tool.succeed(words("copy DEVICE DIR/copy"));
    }

    @Test
    void a_loop_device_is_not_copied_onto_its_own_file() {
        for (String command : List.of("copy DEVICE DIR/fs", "img convert DEVICE DIR/fs")) {
            Peer.Result result = Lockstep.run(words(command));
            assertEquals(1, result.exit(), result::toString);
            assertTrue(result.errors().contains("holds data of its source"), result::toString);
        }
        Peer.run(words("mount DEVICE DIR/mount")).expectSuccess();
    }

    @Test
    void the_disk_of_a_running_node_cannot_be_mounted() {
        try (Lockstep _ = Lockstep.start(words(SECONDARY))) {
            assertNotEquals(0, Peer.run(words("mount DEVICE DIR/mount")).exit());
        }
        Peer.run(words("mount DEVICE DIR/mount")).expectSuccess();
    }

    @Test
    void the_child_of_a_running_quorum_cannot_be_mounted_and_can_be_rebuilt() {
        Peer.run(words("truncate -s 32M DIR/second")).expectSuccess();
        String quorum = "quorum:1/2,state=DIR/state:DEVICE:DIR/second";
        try (Lockstep _ = Lockstep.start(words("nbd -f raw -t -k DIR/sock --monitor unix:DIR/monitor " + quorum))) {
            assertNotEquals(0, Peer.run(words("mount DEVICE DIR/mount")).exit());
            Lockstep.run(words("quorum status --wait --monitor unix:DIR/monitor"))
                    .expectSuccess();
            Lockstep.run(words("quorum replace --force --monitor unix:DIR/monitor DEVICE DEVICE"))
                    .expectSuccess();
            assertNotEquals(0, Peer.run(words("mount DEVICE DIR/mount")).exit());
        }
        Peer.run(words("mount DEVICE DIR/mount")).expectSuccess();
    }

    private String[] words(String command) {
        return command.replace("DEVICE", device)
                .replace("DIR", directory.toString())
                .split(" ");
    }
}
