package dev.lockstep.it.vm;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Closer;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.cli.demo.CountingGuest;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Event;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;
import tools.jackson.databind.JsonNode;

/// Protection over a slow link, and the commands that turn the protection and the guest on and off.
@NeedsPeers
@Isolated("boots an emulated guest")
class VmProtectionIT {
    /// More than the socket buffers hold.
    private static final long DIRTY_BYTES = 96 << 20;

    private static final long DIRTY_ADDRESS = 16 << 20;

    @AutoClose
    private final Closer resources = new Closer();

    private final VmHost a;
    private final VmHost b;
    private final AtomicLong relayedBytes = new AtomicLong();

    /// The speed of the migration stream from `a` to `b`.
    private volatile long bytesPerSecond = Long.MAX_VALUE;

    VmProtectionIT(@TempDir Path directory) throws IOException {
        a = resources.add(new VmHost(directory, "a"));
        b = resources.add(new VmHost(directory, "b", () -> (toTarget, data) -> {
            if (toTarget) {
                relayedBytes.addAndGet(data.length);
                LockSupport.parkNanos(data.length * 1_000_000_000L / bytesPerSecond);
            }
            return data;
        }));
    }

    private void boot(String options, String... arguments) throws Exception {
        for (VmHost host : List.of(a, b)) {
            CountingGuest.writeDisk(host.disk());
            host.configure(host == a ? b : a, options);
            List<String> command = new ArrayList<>(VmRig.countingGuest(arguments));
            command.addAll(host.qtest().arguments());
            host.start(command);
        }
        a.execute("vm-failover");
    }

    private String vm(String... command) {
        List<String> words = new ArrayList<>(List.of("vm"));
        words.addAll(List.of(command));
        words.addAll(List.of("--config", a.config().toString()));
        return Tool.succeed(words.toArray(String[]::new));
    }

    /// The empty memory is about 1 MB in the stream, which the primary has sent long before it has arrived.
    @SoakOnly
    @Test
    void a_first_copy_may_take_longer_than_the_guest_timeout() throws Exception {
        bytesPerSecond = 150_000;
        boot("heartbeat-timeout = 120\nio-timeout = 120\nguest-timeout = 4", "-m", "256");
        b.awaitState("loading");
        b.awaitStatus(status -> !status.path("state").asString().equals("loading"));
        bytesPerSecond = Long.MAX_VALUE;
        a.awaitStatus(status -> !status.path("state").asString().equals("protecting"));
        assertFalse(a.process().errors().contains("protecting -> unprotected"), a.process()::errors);
    }

    @Test
    void neither_a_large_checkpoint_nor_a_hang_in_one_costs_the_disks_their_replica() throws Exception {
        boot("heartbeat-timeout = 120\nio-timeout = 4\nguest-timeout = 6", "-m", "128");
        a.awaitProtectedBy(b);
        bytesPerSecond = 2 << 20;
        a.qtest().fill(DIRTY_ADDRESS, DIRTY_BYTES);
        JsonNode status = a.awaitStatus(it -> it.hasNonNull("retryMs"));
        assertEquals("unprotected", status.path("state").asString());
        assertTrue(status.path("cause").asString().contains("longer than --io-timeout (4 s)"), status::toString);
        assertFalse(a.process().errors().contains("running -> "), a.process()::errors);

        bytesPerSecond = Long.MAX_VALUE;
        vm("protect");
        ProcessHandle qemu = a.qemu();
        bytesPerSecond = 2 << 20;
        relayedBytes.set(0);
        a.qtest().fill(DIRTY_ADDRESS, DIRTY_BYTES);
        await().atMost(VmHost.TIMEOUT).until(() -> relayedBytes.get() > 2 << 20);
        VmHost.signal("STOP", qemu);
        bytesPerSecond = Long.MAX_VALUE;
        assertEquals(
                "takeover",
                b.awaitStatus(it -> it.hasNonNull("origin")).path("origin").asString());
    }

    @Test
    void the_operator_turns_the_protection_and_the_guest_off_and_on() throws Exception {
        boot(VmHost.LONG_TIMEOUTS);
        a.awaitProtectedBy(b);
        vm("unprotect");
        assertTrue(vm("status").contains("the protection is turned off"));
        assertFalse(b.status().hasNonNull("pid"));
        assertEquals("running", a.execute("colo-status").path("state").asString());
        Peer.Result refused = Tool.run("vm", "protect", "--config", b.config().toString());
        assertEquals(1, refused.exit());
        assertTrue(refused.errors().contains("run the command on the primary"), refused::errors);
        vm("protect");
        assertEquals("protected", a.status().path("state").asString());

        // This guest has no ACPI driver, so the test relays the power button to its console.
        List<String> events = new CopyOnWriteArrayList<>();
        resources.add(QmpClient.connect(new Address.Unix(a.qemuMonitor()), VmHost.TIMEOUT, new QmpClient.Listener() {
            @Override
            public void event(Event event) {
                events.add(event.name());
            }
        }));
        FutureTask<String> stop = new FutureTask<>(() -> vm("stop"));
        Thread.ofPlatform().start(stop);
        await().atMost(VmHost.TIMEOUT).until(() -> events.contains("POWERDOWN"));
        assertEquals("protected", a.status().path("state").asString());
        try (CountingGuest.Console console = new CountingGuest.Console(a.console())) {
            console.powerOff();
        }
        assertEquals("the guest is powered off", stop.get().strip());
        b.awaitState("shut-off");

        a.execute("vm-start");
        a.awaitProtectedBy(b);
        assertEquals("the guest was killed", vm("stop", "--force").strip());
        b.awaitState("shut-off");
        assertEquals("shut-off", a.status().path("state").asString());
        assertEquals("primary", a.status().path("role").asString());
    }
}
