package dev.lockstep.it.vm;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Closer;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.cli.demo.CountingGuest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Namespace;
import dev.lockstep.it.vm.CheckpointTrap.Point;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.OutputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;
import tools.jackson.databind.JsonNode;

/// TCP connections to a guest across failovers. Both QEMUs and the clients run in one network namespace, with a bridge
/// and a tap device for each host.
@NeedsRoot
@Isolated("boots an emulated guest")
class VmNetworkIT {
    private static final String OPTIONS = VmHost.LONG_TIMEOUTS + "shutdown-timeout = 0";

    private static final String NETWORK = """
            ip link add br0 address 02:00:00:00:00:01 up type bridge
            ip address add 10.0.2.2/24 dev br0
            for tap in tap-a tap-b; do ip tuntap add $tap mode tap && ip link set $tap master br0 up; done
            """;

    /// The guest's services; see `it/rigs/colo-guest.c`.
    private static final int DIVERGENT_PORT = 7000;

    private static final int DETERMINISTIC_PORT = 7001;

    private static final int ANNOUNCEMENTS = 5;

    @AutoClose
    private final Closer resources = new Closer();

    private final Namespace namespace = resources.add(new Namespace());
    private final CheckpointTrap trap = new CheckpointTrap();
    private final List<Client> clients = new ArrayList<>();
    private final Path directory;
    private final Path qemu;
    private final VmHost a;
    private final VmHost b;

    VmNetworkIT(@TempDir Path directory) throws IOException {
        namespace.run("sh", "-ec", NETWORK).expectSuccess();
        this.directory = directory;
        qemu = script(
                "qemu", String.join(" ", namespace.enter(VmRig.qemu(), "\"$@\"").command()));
        a = resources.add(new VmHost(directory, "a", trap));
        b = resources.add(new VmHost(directory, "b", trap));
        a.configure(b, OPTIONS);
        b.configure(a, OPTIONS);
    }

    @Test
    void connections_survive_two_failovers_and_see_no_rollback() throws Exception {
        LinuxGuestConsole.format(a.disk());
        Files.write(b.disk(), new byte[(int) Files.size(a.disk())]);
        start(a, "tap-a");
        Lockstep.succeed("vm", "failover", "--force", "--config", a.config().toString());
        try (LinuxGuestConsole console = new LinuxGuestConsole(a.console())) {
            console.awaitOverwriting();
        }
        connect(DIVERGENT_PORT);

        start(b, "tap-b");
        a.awaitProtectedBy(b);
        connect(DETERMINISTIC_PORT);
        assertEquals(0, framesFrom("tap-b"), "frames from the standby guest");
        // The guest has produced replies that the failover rolls back.
        failOver(a, b, Point.BEFORE_LAST_BYTE);

        long before = framesFrom("tap-a");
        start(a, "tap-a");
        b.awaitProtectedBy(a);
        connect(DIVERGENT_PORT);
        assertEquals(before, framesFrom("tap-a"), "frames from the standby guest");
        // The checkpoint includes replies that the clients have not received.
        failOver(b, a, Point.AFTER_COMMIT);

        // The secondary is lost while frames wait.
        start(b, "tap-b");
        a.awaitProtectedBy(b);
        trap.spring(Point.DURING_RAM, b::kill);
        awaitReplies();
    }

    /// The boot-sector guest has no network driver, so every frame is an announcement of QEMU's.
    @Test
    void a_switchover_announces_the_guest_on_every_kind_of_nic() throws Exception {
        CountingGuest.writeDisk(a.disk());
        CountingGuest.writeDisk(b.disk());
        String tap = "tap,downscript=no,script=" + script("ifup", "ip link set \"$1\" up");
        String nics = "-netdev %1$s,id=lan -device virtio-net-pci,netdev=lan,romfile= -nic %1$s -net %1$s -net nic"
                .formatted(tap);
        List<String> command = inNamespace(VmRig.countingGuest(nics.split(" ", -1)));
        a.embed(b, command);
        b.embed(a, command);
        a.execute("vm-failover");
        a.awaitProtectedBy(b);
        a.execute("vm-switchover");

        // The kernel has named the first QEMU's devices tap0 to tap2.
        for (String device : List.of("tap3", "tap4", "tap5")) {
            await().atMost(VmHost.TIMEOUT).until(() -> framesFrom(device) >= ANNOUNCEMENTS);
        }
        try (Monitor monitor = new Monitor("unix:" + b.qemuMonitor())) {
            String objects =
                    monitor.execute("qom-list", "{\"path\": \"/objects\"}").toString();
            assertTrue(objects.contains("lockstep-capture2") && !objects.contains("lockstep-capture3"), objects);
        }
    }

    @Test
    void a_guest_whose_tap_device_cannot_carry_traffic_is_not_protected() throws Exception {
        for (VmHost host : List.of(a, b)) {
            CountingGuest.writeDisk(host.disk());
            String tap = "tap,id=lan,script=no,downscript=no,ifname=" + (host == a ? "tap-a" : "tap-b");
            host.embed(
                    host == a ? b : a,
                    inNamespace(VmRig.countingGuest("-netdev", tap, "-device", "virtio-net-pci,netdev=lan,romfile=")));
        }
        a.execute("vm-failover");
        a.awaitProtectedBy(b);

        setLink("tap-b down");
        JsonNode status =
                a.awaitStatus(it -> it.path("cause").asString().contains("secondary's tap device tap-b is down"));
        assertEquals("unprotected", status.path("state").asString());
        setLink("tap-b up nomaster");
        QmpException refused = assertThrows(QmpException.class, () -> a.execute("vm-protect"));
        assertTrue(refused.description().contains("tap-b is on no bridge"), refused::description);
        setLink("tap-b master br0");
        a.execute("vm-protect");

        // The guest can still move to the host that has a network.
        setLink("tap-a down");
        status = a.awaitState("link-down");
        assertFalse(status.path("faultTolerant").asBoolean());
        assertTrue(status.path("cause").asString().contains("primary's tap device tap-a is down"), status::toString);
        a.execute("vm-switchover");

        setLink("tap-a up");
        setLink("br0 down");
        b.awaitStatus(it -> it.path("cause").asString().contains("on the bridge br0, which is down"));
    }

    private void setLink(String arguments) {
        namespace.run("sh", "-c", "ip link set " + arguments).expectSuccess();
    }

    @Test
    void a_nic_that_cannot_be_filtered_is_rejected() throws Exception {
        CountingGuest.writeDisk(a.disk());
        a.start(inNamespace(VmRig.countingGuest(
                "-netdev",
                "tap,id=lan,script=no,downscript=no,queues=2",
                "-device",
                "virtio-net-pci,netdev=lan,mq=on")));
        Lockstep.run("vm", "failover", "--force", "--config", a.config().toString());

        assertEquals(1, a.process().await());
        assertTrue(a.process().errors().contains("netdev lan: multiqueue is not supported"), a.process()::errors);
    }

    private Path script(String name, String command) throws IOException {
        return VmRig.script(directory.resolve(name), command);
    }

    private void start(VmHost host, String tap) {
        host.start(inNamespace(VmRig.linuxGuest(
                "-netdev",
                "tap,id=lan,script=no,downscript=no,ifname=" + tap,
                "-device",
                "virtio-net-pci,netdev=lan,romfile=")));
    }

    private List<String> inNamespace(List<String> command) {
        List<String> wrapped = new ArrayList<>(command);
        wrapped.set(0, qemu.toString());
        return wrapped;
    }

    private void failOver(VmHost primary, VmHost secondary, Point point) throws Exception {
        trap.spring(point, primary::kill);
        secondary.awaitStatus(status -> status.path("cause").asString().contains("run `lockstep vm failover`"));
        assertEquals("takeover", secondary.execute("vm-failover").path("origin").asString());
        awaitReplies();
    }

    /// Returns the number of frames that QEMU has written to a tap device.
    private long framesFrom(String tap) throws IOException {
        String link = namespace
                .run("ip", "-json", "-statistics", "link", "show", tap)
                .expectSuccess()
                .output();
        return Json.parse(link).requiredAt("/0/stats64/rx/packets").asLong();
    }

    private void connect(int port) throws Exception {
        String relay = "exec 3<>/dev/tcp/10.0.2.15/%d || exit; cat <&3 & exec cat >&3".formatted(port);
        clients.add(new Client(namespace.enter("bash", "-c", relay).start()));
        awaitReplies();
    }

    private void awaitReplies() throws Exception {
        for (Client client : clients) {
            client.awaitReplies();
        }
    }

    /// Sends requests without a pause, and checks that each reply continues the hash chain. Ends with the namespace.
    private static final class Client {
        private final AtomicInteger replies = new AtomicInteger();
        private final FutureTask<Void> task;

        /// @param connection relays its standard input and output to the guest
        Client(Process connection) {
            task = new FutureTask<>(() -> {
                try (OutputStream requests = connection.getOutputStream();
                        BufferedReader lines = connection.inputReader()) {
                    for (String hash = "00000000"; ; replies.incrementAndGet()) {
                        requests.write('?');
                        requests.flush();
                        String reply = String.valueOf(lines.readLine());
                        String expected = "%d %s ".formatted(replies.get() + 1, hash);
                        assertTrue(reply.startsWith(expected), () -> "expected " + expected + "but received " + reply);
                        hash = reply.substring(expected.length());
                    }
                }
            });
            Thread.ofPlatform().daemon().start(task);
        }

        void awaitReplies() throws Exception {
            int goal = replies.get() + 3;
            await().atMost(VmHost.TIMEOUT).until(() -> replies.get() >= goal || task.isDone());
            if (task.isDone()) {
                task.get();
            }
        }
    }
}
