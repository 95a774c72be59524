package dev.lockstep.it.member;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.node.NodeHost;
import dev.lockstep.colo.node.ReplicaNode;
import dev.lockstep.it.Etcd;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import java.io.File;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Runs four hosts with several volumes each in this JVM.
@NeedsPeers
final class NodeHostIT {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);
    private static final int DISK_BYTES = 1 << 20;

    private final List<NodeHost> hosts = new ArrayList<>();
    private final List<RemoteDevice> clients = new ArrayList<>();
    private Duration heartbeatTimeout = TIMEOUT;
    private Duration ioTimeout = TIMEOUT;
    private long counter;

    @TempDir
    Path directory;

    @SuppressWarnings("NullAway.Init")
    private Etcd etcd;

    @BeforeEach
    void startHosts() throws IOException {
        etcd = new Etcd(directory);
        for (String name : List.of("a", "b", "c", "d")) {
            Address export = new Address.Unix(directory.resolve(name + ".sock"));
            hosts.add(NodeHost.start(new NodeHost.Options(
                    name, export, Address.loopback(), Address.loopback(), PairTls.NONE, false, etcd.arbiterOptions())));
        }
    }

    @AfterEach
    void stopHosts() {
        clients.forEach(RemoteDevice::close);
        hosts.forEach(NodeHost::crash);
        etcd.close();
    }

    @Test
    void clients_keep_their_connections_while_a_replica_moves() throws Exception {
        create("vm1", 0, UnaryOperator.identity());
        NodeHost from = hosts.get(0);
        NodeHost to = hosts.get(3);
        to.attach("vm1", List.of(hosts.get(1).member()));
        RemoteDevice reader = connect(from, "vm1");
        RemoteDevice writer = connect(to, "vm1");
        writeAndRead(writer, reader);

        ReplicaNode added = startReplica(to, "vm1", members(4), UnaryOperator.identity());
        replica(from, "vm1").addMember(to.member());
        until(() -> added.status().state() == State.RUNNING);
        // The primary records the new member as in sync after that.
        until(() -> replica(from, "vm1").status().state() == State.RUNNING);
        writeAndRead(writer, reader);
        replica(from, "vm1").switchover("d");
        added.removeMember("a", false);
        from.stopReplica("vm1");
        writeAndRead(writer, reader);
        assertEquals(
                "client",
                from.execute("vm1", "colo-status", Json.object()).path("role").asString());

        to.stopReplica("vm1");
        writeAndRead(writer, reader);
        to.detach("vm1");
        assertThrows(BlockException.class, writer::flush);
        assertEquals(Set.of(), to.volumes());
        reader.flush();
    }

    @ParameterizedTest
    @ValueSource(ints = {1, 3})
    void a_stop_flushes_the_writes_that_the_host_has_forwarded(int index) throws Exception {
        List<FaultDevice> disks = new CopyOnWriteArrayList<>();
        create("vm1", 0, disk -> {
            FaultDevice device = new FaultDevice(disk);
            if (disk.description().contains("a-vm1")) {
                disks.add(device);
            }
            return new Gate(device);
        });
        hosts.get(3).attach("vm1", members(3));
        connect(hosts.get(index), "vm1").write(0, ByteBuffer.allocate(4096), WriteFlag.NONE);
        var flushes = disks.getLast().add(Fault.delay(Duration.ZERO).on(Fault.Operation.FLUSH));

        hosts.get(index).close();

        assertTrue(flushes.hits() > 0);
    }

    @Test
    void a_stop_does_not_wait_for_a_primary_that_has_stopped() throws Exception {
        create("vm1", 0, UnaryOperator.identity());
        hosts.get(3).attach("vm1", members(3));
        connect(hosts.get(3), "vm1").write(0, ByteBuffer.allocate(4096), WriteFlag.NONE);

        for (NodeHost host : hosts) {
            assertDoesNotThrow(host::close);
        }
    }

    @Test
    void all_volumes_of_a_dead_host_serve_again() throws Exception {
        heartbeatTimeout = Duration.ofSeconds(2);
        List<RemoteDevice> devices = new ArrayList<>();
        for (String volume : List.of("vm1", "vm2", "vm3")) {
            create(volume, 0, UnaryOperator.identity());
            hosts.get(3).attach(volume, members(3));
            devices.add(connect(hosts.get(3), volume));
            writeAndRead(devices.getLast(), devices.getLast());
        }

        hosts.get(0).crash();

        for (int i = 0; i < devices.size(); i++) {
            assertEquals(i + 1, read(devices.get(i)));
            writeAndRead(devices.get(i), devices.get(i));
        }
    }

    @Test
    void the_wait_for_the_read_lease_begins_when_a_replica_has_ended() throws Exception {
        heartbeatTimeout = Duration.ofSeconds(3);
        NodeHost host = hosts.getFirst();
        ReplicaNode first = startReplica(host, "vm1", members(1), UnaryOperator.identity());
        first.failover(FailoverTo.LATEST, false);
        host.stopReplica("vm1");
        long stopped = System.nanoTime();
        until(() -> since(stopped).compareTo(heartbeatTimeout) > 0);

        assertTrue(timeRestart(host, 1).compareTo(heartbeatTimeout) < 0, "the lease expired while no replica ran");
        assertTrue(timeRestart(host, 1).compareTo(heartbeatTimeout) > 0, "the age of the host does not count");
    }

    @Test
    void a_replica_that_starts_late_still_waits_for_the_answer_of_another_member() throws Exception {
        heartbeatTimeout = Duration.ofSeconds(2);
        NodeHost host = hosts.getFirst();
        startReplica(host, "vm1", members(2), UnaryOperator.identity()).failover(FailoverTo.LATEST, true);
        host.stopReplica("vm1");
        long stopped = System.nanoTime();
        until(() -> since(stopped).compareTo(heartbeatTimeout) > 0);

        Duration waited = timeRestart(host, 2);
        assertTrue(waited.compareTo(heartbeatTimeout) > 0, "promoted after " + waited);
    }

    /// Stops a host's replica of `vm1` if it runs, starts it, and returns the time until it is the primary.
    private Duration timeRestart(NodeHost host, int members) throws Exception {
        long begin = System.nanoTime();
        host.stopReplica("vm1");
        ReplicaNode node = startReplica(host, "vm1", members(members), UnaryOperator.identity());
        until(() -> node.status().role() == Role.PRIMARY);
        return since(begin);
    }

    private static Duration since(long nanos) {
        return Duration.ofNanos(System.nanoTime() - nanos);
    }

    @Test
    void threads_do_not_grow_with_the_volumes() throws Exception {
        create("vm0", 0, UnaryOperator.identity());
        create("vm1", 0, UnaryOperator.identity());
        long threads = platformThreads();

        for (int i = 2; i < 10; i++) {
            create("vm" + i, 0, UnaryOperator.identity());
        }

        until(() -> platformThreads() <= threads);
    }

    /// Counts the threads of replication and of monitors. Pools, which have their own limits, are left out.
    private static long platformThreads() {
        return Thread.getAllStackTraces().keySet().stream()
                .filter(thread -> thread.getName().matches("(colo-(?!actor)|qmp-|HttpClient).*"))
                .count();
    }

    @Test
    void a_hung_disk_and_a_stopped_replica_leave_other_volumes_running() throws Exception {
        HangingDisks hanging = new HangingDisks();
        create("hung", 0, hanging);
        create("vm1", 0, UnaryOperator.identity());
        create("vm2", 0, UnaryOperator.identity());
        RemoteDevice healthy = connect(hosts.get(0), "vm1");
        RemoteDevice stuck = connect(hosts.get(0), "hung");
        writeAndRead(stuck, stuck);

        try (ExecutorService background = Executors.newVirtualThreadPerTaskExecutor()) {
            hanging.armed.set(true);
            Future<?> write = background.submit(() -> {
                stuck.write(0, ByteBuffer.allocate(4096), WriteFlag.NONE);
                return null;
            });
            try {
                until(() -> hanging.entered.getCount() == 0);
                hosts.get(1).execute("vm2", "quit", Json.object());
                until(() -> hosts.get(1).failure("vm2").isPresent());
                writeAndRead(healthy, connect(hosts.get(1), "vm1"));
                RemoteDevice forwarded = connect(hosts.get(1), "vm2");
                writeAndRead(forwarded, forwarded);
                assertEquals(
                        State.RUNNING, replica(hosts.get(1), "vm1").status().state());
            } finally {
                hanging.release.release(Integer.MAX_VALUE);
            }
            write.get();
        }
    }

    @ParameterizedTest
    @ValueSource(ints = {0, 1})
    void a_replica_starts_on_other_files_while_the_old_ones_hang(int primary) throws Exception {
        heartbeatTimeout = Duration.ofSeconds(3);
        ioTimeout = Duration.ofSeconds(3);
        HangingDisks hanging = new HangingDisks();
        NodeHost host = hosts.getFirst();
        AtomicBoolean isFirst = new AtomicBoolean(true);
        create("vm1", primary, disk -> isFirst.getAndSet(false) ? hanging.apply(disk) : disk);
        RemoteDevice client = connect(host, "vm1");
        ReplicaNode old = replica(host, "vm1");
        hanging.armed.set(true);
        try {
            writeAndRead(client, client);
            FutureTask<Boolean> stop = new FutureTask<>(() -> {
                host.stopReplica("vm1");
                return true;
            });
            boolean stopped = Thread.startVirtualThread(stop).join(Duration.ofSeconds(1));
            // A primary has given its disk up when it handed its role over.
            assertTrue(primary == 0 || !stopped);
            host.abandonReplica("vm1");
            until(stop::isDone);
            directory = Files.createDirectory(directory.resolve("second"));
            ReplicaNode next = startReplica(host, "vm1", members(3), UnaryOperator.identity());
            until(() -> next.status().state() == State.RUNNING);
            writeAndRead(client, client);
        } finally {
            hanging.release.release(Integer.MAX_VALUE);
        }

        // The end of the old node must leave the new one its exports.
        old.close();
        until(() -> replica(host, "vm1").membership().orElseThrow().inSync().size() == 3);
        hosts.stream()
                .flatMap(it -> it.node("vm1").stream())
                .filter(it -> it.status().role() == Role.PRIMARY)
                .findFirst()
                .orElseThrow()
                .switchover("a");
        writeAndRead(client, connect(hosts.get(2), "vm1"));
    }

    @Test
    void an_abandoned_node_keeps_its_locks_until_its_demotion_has_ended_and_then_closes_all_files() throws Exception {
        NodeHost host = hosts.getFirst();
        AtomicBoolean stalls = new AtomicBoolean();
        Semaphore drive = new Semaphore(0);
        // A demotion applies the decorator again, just before it reopens the write-intent bitmap.
        create("vm1", 0, disk -> {
            if (stalls.getAndSet(false)) {
                drive.acquireUninterruptibly();
            }
            return disk;
        });
        ReplicaNode old = replica(host, "vm1");
        stalls.set(true);
        try {
            Thread.startVirtualThread(new FutureTask<>(() -> {
                old.switchover("b");
                return true;
            }));
            until(drive::hasQueuedThreads);
            host.abandonReplica("vm1");
            host.stopReplica("vm1");
            assertThrows(IOException.class, () -> startReplica(host, "vm1", members(3), UnaryOperator.identity()));
        } finally {
            drive.release();
        }

        until(() -> openFiles("a-vm1").isEmpty());
        ReplicaNode next = startReplica(host, "vm1", members(3), UnaryOperator.identity());
        until(() -> next.status().state() == State.RUNNING);
        assertTrue(openFiles("a-vm1").stream().anyMatch(it -> it.endsWith(".regions")));
    }

    /// Returns the files of this test that are open, and whose names begin with a prefix.
    private List<String> openFiles(String prefix) throws IOException {
        List<String> open = new ArrayList<>();
        for (File descriptor : Objects.requireNonNull(new File("/proc/self/fd").listFiles())) {
            try {
                open.add(Files.readSymbolicLink(descriptor.toPath()).toString());
            } catch (NoSuchFileException _) {
                // It has been closed meanwhile.
            }
        }
        String start = directory.toRealPath().resolve(prefix).toString();
        return open.stream().filter(it -> it.startsWith(start)).toList();
    }

    @Test
    void a_host_stops_although_a_request_to_an_abandoned_replica_never_returns() throws Exception {
        heartbeatTimeout = Duration.ofSeconds(3);
        ioTimeout = Duration.ofSeconds(3);
        HangingDisks hanging = new HangingDisks();
        NodeHost host = hosts.getFirst();
        AtomicBoolean isFirst = new AtomicBoolean(true);
        create("vm1", 1, disk -> isFirst.getAndSet(false) ? hanging.apply(disk) : disk);
        RemoteDevice client = connect(hosts.get(1), "vm1");
        hanging.armed.set(true);
        try {
            // A write with FUA runs on a thread of the NBD server.
            client.write(0, ByteBuffer.allocate(4096), Set.of(WriteFlag.FUA));
            FutureTask<Boolean> stop = new FutureTask<>(() -> {
                host.stopReplica("vm1");
                return true;
            });
            boolean _ = Thread.startVirtualThread(stop).join(Duration.ofSeconds(1));
            host.abandonReplica("vm1");
            until(stop::isDone);

            directory = Files.createDirectory(directory.resolve("second"));
            ReplicaNode next = startReplica(host, "vm1", members(3), UnaryOperator.identity());
            until(() -> next.status().state() == State.RUNNING);

            // The new replica stops cleanly.
            String failure =
                    String.valueOf(assertThrows(IOException.class, host::close).getMessage());
            assertTrue(failure.contains("cannot stop the NBD servers"), failure);
        } finally {
            hanging.release.release(Integer.MAX_VALUE);
        }
    }

    @Test
    void a_client_of_the_monitor_selects_a_volume() throws Exception {
        Address monitor = Address.parse(hosts.get(1).member().monitor());
        QmpClient.Listener deaf = new QmpClient.Listener() {};
        hosts.get(1).attach("vm1", members(3));
        try (QmpClient attached = QmpClient.connect(monitor, TIMEOUT, null, "vm1", deaf)) {
            create("vm1", 1, UnaryOperator.identity());
            until(() -> !attached.isOpen());
        }

        try (QmpClient volume = QmpClient.connect(monitor, TIMEOUT, null, "vm1", deaf);
                QmpClient host = QmpClient.connect(monitor, TIMEOUT, deaf)) {
            volume.execute("colo-grow", Json.object().put("size", 2 * DISK_BYTES), TIMEOUT);
            assertEquals(
                    "primary",
                    host.execute("query-volumes", Json.object(), TIMEOUT)
                            .at("/0/role")
                            .asString());
        }
        until(() -> connect(hosts.get(2), "vm1").size() == 2 * DISK_BYTES);
        assertEquals(
                "the host b has no volume 'vm2'",
                assertThrows(QmpException.class, () -> QmpClient.connect(monitor, TIMEOUT, null, "vm2", deaf))
                        .description());
    }

    /// Disks whose writes block once they are armed.
    private static final class HangingDisks implements UnaryOperator<Gate> {
        final AtomicBoolean armed = new AtomicBoolean();
        final CountDownLatch entered = new CountDownLatch(3);
        final Semaphore release = new Semaphore(0);

        @Override
        public Gate apply(Gate disk) {
            return new Gate(new FilterDevice(disk) {
                @Override
                public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                    hang();
                    child.write(offset, source, flags);
                }

                @Override
                public boolean writeNow(long offset, ByteBuffer source) {
                    hang();
                    return false;
                }

                private void hang() {
                    if (armed.get()) {
                        entered.countDown();
                        release.acquireUninterruptibly();
                    }
                }
            });
        }
    }

    private List<Member> members(int count) {
        return hosts.stream().limit(count).map(NodeHost::member).toList();
    }

    /// Creates a volume on the first three hosts, and waits until they are in sync.
    private void create(String volume, int primary, UnaryOperator<Gate> decorator) throws Exception {
        List<ReplicaNode> nodes = new ArrayList<>();
        for (NodeHost host : hosts.subList(0, 3)) {
            nodes.add(startReplica(host, volume, members(3), decorator));
        }
        nodes.get(primary).failover(FailoverTo.LATEST, false);
        until(() -> nodes.stream().allMatch(node -> node.status().state() == State.RUNNING));
        assertEquals(Role.PRIMARY, nodes.get(primary).status().role());
    }

    private ReplicaNode startReplica(NodeHost host, String volume, List<Member> members, UnaryOperator<Gate> decorator)
            throws IOException, InterruptedException {
        Path image = directory.resolve("%s-%s.raw".formatted(host.member().name(), volume));
        try (RandomAccessFile file = new RandomAccessFile(image.toFile(), "rw")) {
            if (file.length() == 0) {
                file.setLength(DISK_BYTES);
            }
        }
        return host.startReplica(host.replicaOptions(volume, Disks.lone(image, "raw"), members)
                .heartbeatTimeout(heartbeatTimeout)
                .ioTimeout(ioTimeout)
                .diskDecorator(decorator)
                .build());
    }

    private static ReplicaNode replica(NodeHost host, String volume) {
        return host.node(volume).orElseThrow();
    }

    private RemoteDevice connect(NodeHost host, String volume) throws BlockException, InterruptedException {
        assertTrue(host.awaitServing(volume, TIMEOUT));
        clients.add(RemoteDevice.open(RemoteOptions.of(host.export(volume))));
        return clients.getLast();
    }

    private void writeAndRead(RemoteDevice writer, RemoteDevice reader) throws BlockException {
        writer.write(0, ByteBuffer.allocate(4096).putLong(0, ++counter), WriteFlag.NONE);
        writer.flush();
        assertEquals(counter, read(reader));
    }

    private static long read(RemoteDevice device) throws BlockException {
        ByteBuffer block = ByteBuffer.allocate(4096);
        device.read(0, block);
        return block.getLong(0);
    }

    private static void until(Callable<Boolean> condition) {
        await().pollInterval(Duration.ofMillis(10)).atMost(TIMEOUT).until(condition);
    }
}
