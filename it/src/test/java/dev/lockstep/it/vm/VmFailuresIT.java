package dev.lockstep.it.vm;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Closer;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.cli.demo.CountingGuest;
import dev.lockstep.it.Etcd;
import dev.lockstep.it.Link;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;

/// Takes a guest with an arbiter and TLS through each failure. Each time it continues without an operator, with a
/// disk that matches its memory, and is protected again.
@NeedsPeers
@Isolated("boots an emulated guest")
class VmFailuresIT {
    private static final String OPTIONS = """
            checkpoint-interval = 0.3
            heartbeat-timeout = 4
            guest-timeout = 5
            shutdown-timeout = 0
            """;

    @AutoClose
    private final Closer resources = new Closer();

    private final Map<VmHost, Link> arbiterLinks = new HashMap<>();
    private final VmHost a;
    private final VmHost b;
    private int count;

    VmFailuresIT(@TempDir Path directory) throws Exception {
        Etcd etcd = resources.add(new Etcd(directory));
        Path keys = Files.writeString(directory.resolve("keys.psk"), "qemu:00112233445566778899aabbccddeeff\n");
        a = resources.add(new VmHost(directory, "a"));
        b = resources.add(new VmHost(directory, "b"));
        for (VmHost host : List.of(a, b)) {
            Link link = resources.add(new Link(etcd.port()));
            arbiterLinks.put(host, link);
            CountingGuest.writeDisk(host.disk());
            host.configure(host == a ? b : a, OPTIONS + "arbiter = etcd://127.0.0.1:" + link.port());
            host.useTls(keys);
        }
    }

    @BeforeEach
    void boot() throws Exception {
        a.start(VmRig.countingGuest());
        b.start(VmRig.countingGuest());
        a.execute("vm-failover");
        expectProtected(a, b);
    }

    @Test
    void the_guest_survives_the_loss_of_its_host() throws Exception {
        a.kill();
        expectTakeover(b);
        a.start(VmRig.countingGuest());
        expectProtected(b, a);

        ProcessHandle frozen = b.qemu();
        b.process().signal("STOP");
        VmHost.signal("STOP", frozen);
        expectTakeover(a);
        VmHost.signal("CONT", frozen);
        b.process().signal("CONT");
        VmHost.awaitEnd(frozen);
        expectProtected(a, b);

        ProcessHandle isolated = a.qemu();
        Link arbiter = Objects.requireNonNull(arbiterLinks.get(a));
        arbiter.cut();
        a.unplug();
        b.unplug();
        expectTakeover(b);
        a.awaitState("suspended");
        assertTrue(Files.readString(Path.of("/proc/%d/status".formatted(isolated.pid())))
                .contains("(stopped)"));
        arbiter.join();
        a.plug();
        b.plug();
        VmHost.awaitEnd(isolated);
        expectProtected(b, a);

        assertEquals(0, b.process().terminate());
        expectTakeover(a);
    }

    @SoakOnly
    @Test
    void the_guest_survives_the_loss_of_its_qemu() throws Exception {
        a.qemu().destroy();
        expectTakeover(b);
        expectProtected(b, a);

        VmHost.signal("STOP", b.qemu());
        expectTakeover(a);
        expectProtected(a, b);

        for (String signal : List.of("KILL", "STOP")) {
            ProcessHandle standby = b.qemu();
            VmHost.signal(signal, standby);
            VmHost.awaitEnd(standby);
            expectProtected(a, b);
        }
    }

    @SoakOnly
    @Test
    void the_guest_survives_the_loss_of_the_secondary() throws Exception {
        long pid = a.qemu().pid();
        b.kill();
        expectAlone(a);
        b.start(VmRig.countingGuest());
        expectProtected(a, b);

        ProcessHandle frozen = b.qemu();
        b.process().signal("STOP");
        VmHost.signal("STOP", frozen);
        expectAlone(a);
        VmHost.signal("CONT", frozen);
        b.process().signal("CONT");
        VmHost.awaitEnd(frozen);
        expectProtected(a, b);
        assertEquals(pid, a.qemu().pid());

        // Either node may win at the arbiter, and the loser ends its guest.
        Map<VmHost, ProcessHandle> guests = Map.of(a, a.qemu(), b, b.qemu());
        a.unplug();
        b.unplug();
        await().atMost(VmHost.TIMEOUT).until(() -> !guests.values().stream().allMatch(ProcessHandle::isAlive));
        VmHost winner = Objects.requireNonNull(guests.get(a)).isAlive() ? a : b;
        expectAlone(winner);
        a.plug();
        b.plug();
        expectProtected(winner, winner == a ? b : a);
    }

    private void expectTakeover(VmHost host) throws Exception {
        assertEquals(
                "takeover",
                host.awaitStatus(status -> status.hasNonNull("origin"))
                        .path("origin")
                        .asString());
        expectCounting(host);
    }

    private void expectAlone(VmHost host) throws Exception {
        assertFalse(host.awaitState("unprotected").path("faultTolerant").asBoolean());
        expectCounting(host);
    }

    private void expectProtected(VmHost primary, VmHost secondary) throws Exception {
        primary.awaitProtectedBy(secondary);
        assertFalse(Files.exists(secondary.console()));
        expectCounting(primary);
    }

    /// Waits until the guest has counted further than ever. One that was booted again reports a wrong disk.
    private void expectCounting(VmHost host) throws IOException {
        try (CountingGuest.Console console = new CountingGuest.Console(host.console())) {
            for (int goal = Math.max(count, console.next()) + 8; count < goal; ) {
                count = console.next();
            }
        }
    }
}
