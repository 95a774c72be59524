package dev.lockstep.it.pair;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Rot;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests a pair's checksums beside programs that change a stopped node's disk.
@NeedsPeers
class PairChecksumsIT {
    private static final int SIZE = 16 << 20;

    @TempDir
    private Path directory;

    @Test
    void qcow2_images_keep_their_checksums_until_another_program_writes_to_them() {
        try (Pair pair = new Pair(directory, SIZE, "qcow2")) {
            pair.startSecondary();
            Lockstep primary = pair.startPrimary("--sync", "none");
            io("raw", primary.uri(), "write -P 1 0 8k");
            stop(primary);
            primary = pair.startPrimary();
            assertEquals(0, uncheckedBytes(pair.primaryMonitor()));
            stop(primary);
            io("qcow2", pair.primaryDisk.toString(), "write -P 2 0 8k");

            primary = pair.startPrimary("--sync", "full", "--force");

            awaitChecksums(pair.primaryMonitor());
            io("raw", primary.uri(), "read -P 2 0 8k");
        }
    }

    @Test
    @NeedsRoot
    void a_block_device_that_was_changed_while_its_node_was_stopped_stays_readable() {
        try (Pair pair = new Pair(directory, SIZE)) {
            String device = Peer.run("losetup", "--find", "--show", pair.primaryDisk.toString())
                    .expectSuccess()
                    .output()
                    .strip();
            try {
                String state = "--state=" + directory.resolve("state");
                pair.startSecondary();
                Lockstep primary = pair.startPrimary("--disk", device, state, "--sync", "none");
                io("raw", primary.uri(), "write -P 1 0 8k");
                awaitChecksums(pair.primaryMonitor());
                stop(primary);
                io("raw", device, "write -P 2 0 8k");

                primary = pair.startPrimary("--disk", device, state, "--sync", "full", "--force");

                awaitChecksums(pair.primaryMonitor());
                io("raw", primary.uri(), "read -P 2 0 8k");
                Tool.succeed("colo", "verify", "--monitor", pair.primaryMonitor());
            } finally {
                Peer.run("losetup", "--detach", device).expectSuccess();
            }
        }
    }

    @Test
    void the_advised_repair_of_a_range_without_checksums_asks_for_the_right_copy() throws IOException {
        try (Pair pair = new Pair(directory, SIZE)) {
            Rot.flip(pair.primaryDisk, 0);
            pair.startSecondary();
            Lockstep primary = pair.startPrimary("--sync", "none");

            Peer.Result rejected = Tool.run("colo", "verify", "--repair", "--monitor", pair.primaryMonitor());
            assertEquals(1, rejected.exit());
            assertEquals("0 1048576\n", rejected.output());
            assertTrue(rejected.errors().contains("0 4096 no-majority\n"), rejected::errors);
            assertTrue(rejected.errors().contains("--prefer secondary"), rejected::errors);

            Tool.succeed("colo", "verify", "--repair", "--prefer", "secondary", "--monitor", pair.primaryMonitor());
            io("raw", primary.uri(), "read -P 0 0 4k");
        }
    }

    @Test
    void a_node_logs_that_it_reads_a_touched_image_and_which_rule_applies() {
        try (Pair pair = new Pair(directory, SIZE)) {
            touchStoppedPrimary(pair);

            Lockstep primary = pair.startPrimary();

            await().untilAsserted(() -> {
                assertTrue(primary.errors().contains("to compare it with"), primary::errors);
                assertTrue(primary.errors().contains("the rule VERIFIED applies"), primary::errors);
            });
        }
    }

    @Test
    void reading_a_touched_image_extends_the_start_timeout_of_systemd() throws IOException {
        Path socket = directory.resolve("notify");
        Path received = directory.resolve("received");
        Process manager = Peer.start(received, "python3", "-uc", """
            import socket, sys
            manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
            manager.bind(sys.argv[1])
            while True:
                print(manager.recv(100).decode())
            """, socket.toString());
        try (Pair pair = new Pair(directory, SIZE)) {
            touchStoppedPrimary(pair);
            await().until(() -> Files.exists(socket));

            pair.startPrimary(Map.of("NOTIFY_SOCKET", socket.toString()));

            await().until(() -> Files.readAllLines(received).contains("READY=1"));
            assertEquals(List.of("EXTEND_TIMEOUT_USEC=600000000", "READY=1"), Files.readAllLines(received));
        } finally {
            manager.destroy();
        }
    }

    private static void touchStoppedPrimary(Pair pair) {
        pair.startSecondary();
        Lockstep primary = pair.startPrimary("--sync", "none");
        io("raw", primary.uri(), "write -P 1 0 8k");
        awaitChecksums(pair.primaryMonitor());
        stop(primary);
        Peer.run("touch", pair.primaryDisk.toString()).expectSuccess();
    }

    private static void io(String format, String image, String command) {
        Peer.run("qemu-io", "-f", format, "-c", command, image).expectSuccess();
    }

    private static void stop(Lockstep node) {
        assertEquals(0, node.terminate(), node::toString);
    }

    private static long uncheckedBytes(String monitor) {
        return Pair.status(monitor).at("/integrity/uncheckedBytes").asLong(-1);
    }

    private static void awaitChecksums(String monitor) {
        await().atMost(Duration.ofMinutes(1)).untilAsserted(() -> assertEquals(0, uncheckedBytes(monitor)));
    }
}
