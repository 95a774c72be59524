package dev.lockstep.it.vm;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.colo.machine.Order.Supervise;
import dev.lockstep.colo.node.SupervisedNode;
import dev.lockstep.colo.vm.Supervisor;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import dev.lockstep.it.vm.CheckpointTrap.Point;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;

/// Kills the primary's host at each point of a checkpoint, under a Linux guest that overwrites files in place
/// and checks them against its memory. There is no arbiter, so the test confirms each failover.
@NeedsPeers
@Isolated("boots an emulated guest")
class VmCheckpointIT {
    private static final String OPTIONS = """
            checkpoint-interval = 0.5
            heartbeat-timeout = 120
            io-timeout = 120
            guest-timeout = 120
            shutdown-timeout = 0
            """;

    private final CheckpointTrap trap = new CheckpointTrap();

    @TempDir
    private Path directory;

    @Test
    void memory_and_disk_match_after_a_kill_at_any_point() throws Exception {
        try (VmHost a = new VmHost(directory, "a", trap);
                VmHost b = new VmHost(directory, "b", trap)) {
            boot(a, b, () -> b.start(VmRig.linuxGuest()));
            VmHost primary = a;
            for (Point point : Rounds.sample(List.of(Point.values()), 2)) {
                VmHost secondary = primary == a ? b : a;
                boolean returns = !secondary.process().isAlive();
                if (returns) {
                    secondary.start(VmRig.linuxGuest());
                }
                primary.awaitProtectedBy(secondary);
                assertEquals(returns, primary.process().errors().contains("partial resync"), primary.process()::errors);
                trap.spring(point, primary::kill);
                assertDoesNotThrow(() -> failOverAndVerify(secondary), () -> point + ": " + secondary.process());
                primary = secondary;
            }

            Map<String, byte[]> files;
            try (LinuxGuestConsole console = new LinuxGuestConsole(primary.console())) {
                files = console.unmount();
            }
            assertEquals(0, primary.process().terminate());
            checkFileSystem(primary.disk(), files);
        }
    }

    /// Tests the test: the disks commit when the guests have stopped, and not when the memory has arrived.
    @SoakOnly
    @Test
    void a_commit_before_the_memory_has_arrived_is_detected() throws Exception {
        try (VmHost a = new VmHost(directory, "a");
                VmHost b = new VmHost(directory, "b", trap)) {
            AtomicReference<Supervisor> secondary = new AtomicReference<>();
            boot(a, b, () -> secondary.set(b.embed(a, VmRig.linuxGuest())));
            a.awaitProtectedBy(b);
            SupervisedNode node = Objects.requireNonNull(secondary.get()).node().supervised();

            try (Monitor qemu = new Monitor("unix:" + a.qemuMonitor());
                    LinuxGuestConsole console = new LinuxGuestConsole(a.console())) {
                // This takes one checkpoint at once. However slow the guest is, it overwrites files before the next.
                Runnable checkpoint = () -> qemu.execute("migrate-set-parameters", "{\"x-checkpoint-delay\": 600000}");
                long before = a.status().at("/checkpoints/completed").asLong();
                checkpoint.run();
                a.awaitStatus(status -> status.at("/checkpoints/completed").asLong() > before);
                console.verify();
                console.verify();
                trap.spring(Point.DURING_RAM, checkpoint, () -> {
                    assertDoesNotThrow(() -> node.order(Supervise.COMMIT_MEMORY));
                    a.kill();
                });
            }
            AssertionError detected = assertThrows(AssertionError.class, () -> failOverAndVerify(b));
            assertTrue(String.valueOf(detected.getMessage()).contains("wrong files"), detected::toString);
        }
    }

    private static void boot(VmHost primary, VmHost secondary, Executable startSecondary) throws Exception {
        LinuxGuestConsole.format(primary.disk());
        Files.write(secondary.disk(), new byte[(int) Files.size(primary.disk())]);
        primary.configure(secondary, OPTIONS);
        secondary.configure(primary, OPTIONS);
        primary.start(VmRig.linuxGuest());
        // The guest boots faster without checkpoints.
        Tool.succeed("vm", "failover", "--force", "--config", primary.config().toString());
        try (LinuxGuestConsole console = new LinuxGuestConsole(primary.console())) {
            console.awaitOverwriting();
        }
        assertDoesNotThrow(startSecondary);
    }

    private static void failOverAndVerify(VmHost secondary) throws Exception {
        secondary.awaitStatus(status -> status.path("cause").asString().contains("run `lockstep vm failover`"));
        assertEquals("takeover", secondary.execute("vm-failover").path("origin").asString());
        try (LinuxGuestConsole console = new LinuxGuestConsole(secondary.console())) {
            console.verify();
        }
    }

    private void checkFileSystem(Path disk, Map<String, byte[]> files) throws IOException {
        Peer.run("e2fsck", "-fn", disk.toString()).expectSuccess();
        Path copy = Files.createDirectory(directory.resolve("files"));
        Peer.run("debugfs", "-R", "rdump / " + copy, disk.toString()).expectSuccess();
        for (Map.Entry<String, byte[]> file : files.entrySet()) {
            assertArrayEquals(file.getValue(), Files.readAllBytes(copy.resolve(file.getKey())), file.getKey());
        }
    }
}
