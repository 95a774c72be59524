package dev.lockstep.it.vm;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.SoakSource;
import dev.lockstep.cli.demo.CountingGuest;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.vm.CheckpointTrap.Point;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Ends or stops the primary's QEMU while a checkpoint holds the disks and waits for the guest's memory.
@NeedsPeers
@Isolated("boots an emulated guest")
class VmHandoverIT {
    /// The pair's time-outs are longer than the test waits, so the handover must not depend on them.
    private static final String OPTIONS = """
            checkpoint-interval = 0.3
            heartbeat-timeout = 600
            io-timeout = 600
            shutdown-timeout = 0
            """;

    /// After TERM, QEMU flushes its disks before it exits. After STOP, the primary repeats its checkpoint request
    /// until the guest time-out.
    @ParameterizedTest
    @ValueSource(strings = {"STOP"})
    @SoakSource({"TERM"})
    void the_standby_guest_takes_over_from_a_qemu_that_is_lost_during_a_checkpoint(
            String signal, @TempDir Path directory) throws Exception {
        CheckpointTrap trap = new CheckpointTrap();
        try (VmHost a = new VmHost(directory, "a");
                VmHost b = new VmHost(directory, "b", trap)) {
            protect(a, b);
            ProcessHandle qemu = a.qemu();

            trap.spring(Point.BEFORE_LAST_BYTE, () -> VmHost.signal(signal, qemu));

            assertEquals(
                    "takeover",
                    b.awaitStatus(status -> status.hasNonNull("origin"))
                            .path("origin")
                            .asString());
            try (CountingGuest.Console console = new CountingGuest.Console(b.console())) {
                assertEquals(console.next() + 1, console.next());
            }
            b.awaitProtectedBy(a);
        }
    }

    @Test
    void a_guest_that_is_powered_off_stays_off_if_its_qemu_does_not_exit(@TempDir Path directory) throws Exception {
        CheckpointTrap trap = new CheckpointTrap();
        try (VmHost a = new VmHost(directory, "a");
                VmHost b = new VmHost(directory, "b", trap)) {
            protect(a, b);
            try (Monitor qemu = new Monitor("unix:" + a.qemuMonitor())) {
                trap.spring(Point.BEFORE_LAST_BYTE, () -> qemu.send("quit", "{}"));
                a.awaitState("shut-off");
            }
            b.awaitState("shut-off");

            a.execute("vm-start");
            a.awaitProtectedBy(b);
        }
    }

    private static void protect(VmHost primary, VmHost secondary) throws Exception {
        for (VmHost host : List.of(primary, secondary)) {
            CountingGuest.writeDisk(host.disk());
            host.configure(host == primary ? secondary : primary, OPTIONS);
            host.start(VmRig.countingGuest());
        }
        primary.execute("vm-failover");
        primary.awaitProtectedBy(secondary);
    }
}
