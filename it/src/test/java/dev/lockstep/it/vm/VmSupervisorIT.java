package dev.lockstep.it.vm;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Closer;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.cli.demo.CountingGuest;
import dev.lockstep.colo.vm.Supervisor;
import dev.lockstep.it.Debian13;
import dev.lockstep.it.Link;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.metrics.MetricsServer;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Event;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.io.InputStream;
import java.net.URI;
import java.net.UnixDomainSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.Channels;
import java.nio.channels.FileChannel;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;
import tools.jackson.databind.JsonNode;

/// The supervisor's commands and status, and the configurations in which a guest continues unprotected.
@NeedsPeers
@Isolated("boots an emulated guest")
class VmSupervisorIT {
    @AutoClose
    private final Closer resources = new Closer();

    private final Path directory;
    private final VmHost a;
    private final VmHost b;

    /// Whether the link damages the first section of the next checkpoint.
    private volatile boolean damaging;

    VmSupervisorIT(@TempDir Path directory) throws IOException {
        this.directory = directory;
        a = resources.add(new VmHost(directory, "a"));
        b = resources.add(new VmHost(directory, "b", this::damage));
        CountingGuest.writeDisk(a.disk());
        CountingGuest.writeDisk(b.disk());
    }

    private Link.Tap damage() {
        AtomicInteger sent = new AtomicInteger(-1);
        return (toTarget, data) -> {
            if (!toTarget && damaging && Arrays.equals(data, CheckpointTrap.REPLY)) {
                sent.set(0);
            } else if (toTarget && sent.get() >= 0) {
                int section = Integer.BYTES - sent.getAndAdd(data.length);
                if (section >= 0 && section < data.length) {
                    data[section] = 0x55;
                }
            }
            return data;
        };
    }

    private void boot(List<String> primary, List<String> secondary) throws Exception {
        a.embed(b, primary);
        b.embed(a, secondary);
        assertEquals("boot", a.execute("vm-failover").path("origin").asString());
    }

    private void expectUnprotected(String cause) throws Exception {
        JsonNode status = a.awaitStatus(it -> it.path("cause").asString().contains(cause));
        assertEquals("unprotected", status.path("state").asString());
        assertFalse(status.path("faultTolerant").asBoolean());
        try (CountingGuest.Console console = new CountingGuest.Console(a.console())) {
            assertEquals(console.next() + 1, console.next());
        }
        assertEquals("running", a.execute("colo-status").path("state").asString());
    }

    @Test
    void different_arguments_leave_the_guest_unprotected_and_a_failover_keeps_its_writes() throws Exception {
        Supervisor primary = a.embed(b, VmRig.countingGuest("-smp", "1"));
        b.embed(a, VmRig.countingGuest("-smp", "2"));
        a.execute("vm-failover");
        expectUnprotected("the primary has '-smp 1' where the secondary has '-smp 2'");

        primary.node().crash();
        b.awaitStatus(status -> status.path("cause").asString().contains("not connected"));
        QmpException refused = assertThrows(
                QmpException.class,
                () -> b.execute("colo-failover", Json.object().put("to", "checkpoint")));
        assertTrue(refused.description().contains("keeps the later writes"), refused::description);
        assertEquals("boot", b.execute("vm-failover").path("origin").asString());
    }

    @Test
    void an_old_qemu_runs_the_guest_unprotected() throws Exception {
        List<String> old = new ArrayList<>(VmRig.countingGuest());
        old.set(0, Debian13.program("qemu-system-x86_64"));
        boot(old, old);
        expectUnprotected("QEMU 10.0 is too old for COLO");
    }

    @Test
    void an_unsupported_migration_capability_is_named() throws Exception {
        List<String> command = VmRig.countingGuest("-global", "migration.x-xbzrle=on");
        boot(command, command);
        expectUnprotected("migration capability 'xbzrle' is not supported");
    }

    @Test
    void a_writable_disk_outside_the_pair_is_named() throws Exception {
        List<String> command = VmRig.countingGuest(
                "-blockdev", "null-co,node-name=local", "-device", "virtio-blk-pci,drive=local,addr=9");
        boot(command, command);
        expectUnprotected("null-co://, which is not a disk of the pair");
    }

    @Test
    void a_snapshot_in_qemu_ends_the_protection() throws Exception {
        boot(VmRig.countingGuest(), VmRig.countingGuest());
        a.awaitProtectedBy(b);
        Path overlay = directory.resolve("overlay.qcow2");
        try (QmpClient qemu =
                QmpClient.connect(new Address.Unix(a.qemuMonitor()), VmHost.TIMEOUT, new QmpClient.Listener() {})) {
            JsonNode _ = qemu.execute(
                    "blockdev-snapshot-sync",
                    Json.object()
                            .put("node-name", "vm1")
                            .put("snapshot-node-name", "overlay")
                            .put("snapshot-file", overlay.toString()),
                    VmHost.TIMEOUT);
        }
        try (CountingGuest.Console console = new CountingGuest.Console(a.console())) {
            assertEquals(console.next() + 1, console.next());
        }
        assertThrows(QmpException.class, () -> a.execute("vm-switchover"));
        expectUnprotected(overlay + ", which is not a disk of the pair");
    }

    @Test
    void a_failover_boots_an_unprotected_guest_that_a_restart_has_powered_on() throws Exception {
        List<String> command = VmRig.countingGuest(
                "-blockdev", "null-co,node-name=local", "-device", "virtio-blk-pci,drive=local,addr=9");
        try (Supervisor _ = a.embed(b, command)) {
            b.embed(a, command);
            a.execute("vm-failover");
            a.execute("vm-stop");
            b.awaitState("shut-off");
        }
        Supervisor restarted = a.embed(b, command);
        a.awaitStatus(status -> status.path("cause").asString().contains("is not a disk of the pair"));
        b.awaitState("waiting");
        restarted.node().crash();
        b.awaitStatus(status -> status.path("cause").asString().contains("not connected"));
        assertEquals("boot", b.execute("vm-failover").path("origin").asString());
    }

    @Test
    void a_device_with_state_on_the_host_is_named() throws Exception {
        List<String> command = VmRig.countingGuest(
                "-object", "memory-backend-ram,id=shared,size=1M", "-device", "ivshmem-plain,memdev=shared");
        boot(command, command);
        expectUnprotected("the device ivshmem-plain keeps state on this host");
    }

    /// The script stands for a host on which the same arguments give another CPU, as `-cpu host` can.
    @Test
    void a_cpu_feature_that_the_secondary_lacks_is_named() throws Exception {
        List<String> secondary = new ArrayList<>(VmRig.countingGuest());
        Path qemu = VmRig.script(directory.resolve("qemu"), VmRig.qemu() + " \"$@\" -cpu qemu64,cx16=off");
        secondary.set(0, qemu.toString());
        boot(VmRig.countingGuest(), secondary);
        expectUnprotected("only the primary's CPU has the features cx16;");
    }

    @Test
    void a_stream_that_cannot_be_parsed_ends_the_protection_only() throws Exception {
        boot(VmRig.countingGuest(), VmRig.countingGuest());
        a.awaitProtectedBy(b);
        damaging = true;
        expectUnprotected("cannot parse QEMU's migration stream, which has a section of type 0x55");
    }

    @Test
    void a_switchover_loses_no_step_and_a_guest_that_powers_off_stays_off() throws Exception {
        List<String> command = VmRig.countingGuest("-device", "ide-hd,drive=vm1");
        boot(command, command);
        a.awaitProtectedBy(b);
        int last;
        try (CountingGuest.Console console = new CountingGuest.Console(a.console())) {
            int before = console.next();
            a.execute("vm-switchover");
            last = console.last(before);
        }
        b.awaitProtectedBy(a);
        try (Monitor qemu = new Monitor("unix:" + b.qemuMonitor())) {
            assertEquals(
                    "primary",
                    qemu.execute("query-colo-status", "{}").path("mode").asString());
        }
        try (CountingGuest.Console console = new CountingGuest.Console(b.console())) {
            assertTrue(console.next() > last);
            last = console.powerOff();
        }
        b.awaitState("shut-off");
        a.awaitState("shut-off");
        CountingGuest.checkDisk(b.disk(), last);
        CountingGuest.checkDisk(a.disk(), last);

        b.execute("vm-start");
        b.awaitProtectedBy(a);
    }

    @Test
    void a_standby_guest_does_not_execute_code_that_the_primary_has_replaced() throws Exception {
        // Prints 'a' at each timer tick. The input 'b' overwrites the operand of that instruction.
        byte[] code = HexFormat.of().parseHex("baf80331c08ed8" + "b061ee" + "ec3c627503a2087c" + "fbf4ebf1");
        for (VmHost host : List.of(a, b)) {
            try (FileChannel disk = FileChannel.open(host.disk(), StandardOpenOption.WRITE)) {
                disk.write(ByteBuffer.wrap(code));
            }
        }
        boot(VmRig.countingGuest(), VmRig.countingGuest());
        try (SocketChannel console = SocketChannel.open(UnixDomainSocketAddress.of(a.console()))) {
            InputStream output = Channels.newInputStream(console);
            assertEquals('a', output.read());
            a.awaitCheckpoints(3);
            console.write(StandardCharsets.US_ASCII.encode("bx"));
            await().atMost(VmHost.TIMEOUT).pollInterval(Duration.ofMillis(1)).until(() -> output.read() == 'b');
            assertEquals("bb", new String(output.readNBytes(2), StandardCharsets.US_ASCII));
            a.execute("vm-switchover");
        }
        try (SocketChannel console = SocketChannel.open(UnixDomainSocketAddress.of(b.console()))) {
            assertEquals('b', Channels.newInputStream(console).read());
        }
    }

    @Test
    void checkpoints_appear_as_events_and_metrics() throws Exception {
        Supervisor primary = a.embed(b, VmRig.countingGuest());
        b.embed(a, VmRig.countingGuest());
        List<Event> events = new CopyOnWriteArrayList<>();
        resources.add(a.connect(new QmpClient.Listener() {
            @Override
            public void event(Event event) {
                events.add(event);
            }
        }));
        a.execute("vm-failover");
        await().atMost(VmHost.TIMEOUT)
                .until(() -> events.stream()
                        .anyMatch(it -> it.name().equals("VM_CHECKPOINT")
                                && it.data().path("bytes").asLong() > 0
                                && it.data().path("pause-ms").asDouble() > 0));
        await().atMost(VmHost.TIMEOUT)
                .until(() -> events.stream()
                        .anyMatch(it -> it.name().equals("VM_STATE_CHANGED")
                                && it.data().path("to").asString().equals("protected")));

        try (MetricsServer server = new MetricsServer(new Address.Tcp("127.0.0.1", 0), primary.node()::execute, false);
                InputStream body = URI.create("http://127.0.0.1:%d/metrics"
                                .formatted(server.address().getPort()))
                        .toURL()
                        .openStream()) {
            String metrics = new String(body.readAllBytes(), StandardCharsets.UTF_8);
            for (String series : List.of(
                    "lockstep_vm_fault_tolerant{pair=\"vm1\"} 1",
                    "lockstep_vm_state{pair=\"vm1\",state=\"protected\"} 1",
                    "lockstep_vm_checkpoints_per_second{",
                    "lockstep_vm_checkpoints_pause_seconds{",
                    "lockstep_vm_checkpoints_bytes{")) {
                assertTrue(metrics.contains(series), series);
            }
        }
    }

    @Test
    void a_qemu_that_cannot_start_ends_the_process_with_its_message() throws Exception {
        a.configure(b, "");
        a.start(VmRig.countingGuest("-device", "no-such-device"));
        Peer.Result failover =
                Lockstep.run("vm", "failover", "--force", "--config", a.config().toString());
        assertEquals(1, failover.exit());
        assertEquals(1, a.process().await());
        assertTrue(a.process().errors().contains("cannot start QEMU: it exited with status 1"), a.process()::errors);
        assertTrue(a.process().errors().contains("'no-such-device' is not a valid device"), a.process()::errors);
    }

    @Test
    void the_demo_runs_and_says_what_it_needs() {
        Peer.Result missing =
                Lockstep.run("demo", "vm", "--qemu", directory.resolve("qemu").toString());
        assertEquals(1, missing.exit());
        assertTrue(missing.errors().contains("apt-get install -t trixie-backports"), missing::errors);

        String output = Lockstep.succeed("demo", "vm", "--qemu", VmRig.qemu());
        assertTrue(output.contains("the guest continues from its last checkpoint") && output.contains("OK: "), output);
    }
}
