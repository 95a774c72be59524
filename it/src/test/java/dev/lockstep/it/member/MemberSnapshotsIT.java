package dev.lockstep.it.member;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Pending;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.actor.Actor;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.node.NodeHost;
import dev.lockstep.colo.node.ReplicaNode;
import dev.lockstep.colo.node.ReplicaSnapshots;
import dev.lockstep.it.Etcd;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Takes one volume's snapshots through an absent member, a failover, a rebuild and an interrupted revert, on four
/// hosts in this JVM.
@NeedsPeers
final class MemberSnapshotsIT {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);
    private static final String VOLUME = "vm1";
    private static final int BLOCK_BYTES = 4096;

    private final List<NodeHost> hosts = new ArrayList<>();
    private final Random random = new Random(1);
    private final Map<Nonce, byte[]> snapshots = new HashMap<>();
    private final Set<Nonce> deleted = new HashSet<>();

    /// What the volume holds.
    private byte[] model = new byte[1 << 20];

    /// How many more writes each disk of the host `stalling` accepts before they block.
    private final Semaphore writes = new Semaphore(0);

    private volatile String stalling = "";

    /// Each failover takes this long.
    private Duration heartbeatTimeout = Duration.ofSeconds(10);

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
        writes.release(1 << 20);
        hosts.forEach(NodeHost::crash);
        etcd.close();
    }

    @Test
    void snapshots_survive_absence_failover_and_rebuild_and_a_revert_completes_after_a_crash() throws Exception {
        heartbeatTimeout = Duration.ofSeconds(2);
        NodeHost a = hosts.get(0);
        NodeHost b = hosts.get(1);
        NodeHost c = hosts.get(2);
        NodeHost d = hosts.get(3);
        for (NodeHost host : List.of(a, b, c)) {
            start(host, 3);
        }
        d.attach(VOLUME, List.of(a.member(), b.member(), c.member()));
        replica(a).failover(FailoverTo.LATEST, false);
        awaitInSync(a, b, c);
        Nonce first = writeAndSnapshot(d);
        awaitCopies(a, b, c);
        for (String slot : List.of("a.state.0", "a.state.1")) {
            assertTrue(Files.readString(directory.resolve(slot)).contains("\nmembership 2 "), slot);
        }

        // Each of two members misses another snapshot, and then the only member that has both is lost.
        c.stopReplica(VOLUME);
        Nonce second = writeAndSnapshot(d);
        start(c, 3);
        awaitInSync(a, b, c);
        b.stopReplica(VOLUME);
        Nonce third = writeAndSnapshot(d);
        start(b, 3);
        awaitInSync(a, b, c);
        assertEquals(Set.of(first, second), held(b));
        assertEquals(Set.of(first, third), held(c));
        replica(a).crash();
        write(d);
        awaitCopies(b, c);

        // A replaced image voids its journal, and a new member gets the snapshots from the others.
        until(() -> a.replica(VOLUME).isEmpty());
        Files.delete(directory.resolve("a.raw"));
        start(a, 3);
        assertEquals(Set.of(), held(a));
        start(d, 4);
        replica(primary()).addMember(d.member());
        awaitInSync(a, b, c, d);
        replica(primary()).grow("", 2L * model.length);
        model = Arrays.copyOf(model, 2 * model.length);
        awaitInSync(a, b, c, d);
        awaitCopies(a, b, c, d);
        writeAndSnapshot(d);

        revertWithACrash(first);
        List<NodeHost> left =
                hosts.stream().filter(it -> it.replica(VOLUME).isPresent()).toList();
        awaitCopies(left.toArray(NodeHost[]::new));
        snapshots.remove(second);
        deleted.add(second);
        write(d);
        awaitCopies(left.toArray(NodeHost[]::new));
        replica(primary()).snapshots().revert(third);
        model = Arrays.copyOf(snapshots.get(third), model.length);
        assertVolume(primary());

        left.getFirst().stopReplica(VOLUME);
        assertRefusedByEarlierReleases(left.getFirst().member().name());
    }

    /// An idle primary has few events, and its state shows a new client only after the next one.
    @Test
    void a_revert_waits_for_a_client_that_has_just_connected() throws Exception {
        NodeHost a = hosts.get(0);
        NodeHost b = hosts.get(1);
        start(a, 2);
        start(b, 2);
        replica(a).failover(FailoverTo.LATEST, false);
        awaitInSync(a, b);
        Nonce id = writeAndSnapshot(a);
        awaitCopies(a, b);
        write(a);
        awaitNoClients(a);

        try (ExecutorService background = Executors.newVirtualThreadPerTaskExecutor()) {
            Future<?> revert;
            try (RemoteDevice client = connect(a)) {
                client.read(0, ByteBuffer.allocate(BLOCK_BYTES));
                revert = background.submit(() -> {
                    replica(a).snapshots().revert(id);
                    return null;
                });
                until(replica(a).snapshots()::hasClients);
            }
            revert.get();
        }

        model = snapshots.get(id);
        assertVolume(a);
    }

    @Test
    void a_secondary_repairs_a_before_image_that_the_primary_has_already_overwritten() throws Exception {
        NodeHost a = hosts.get(0);
        NodeHost b = hosts.get(1);
        heartbeatTimeout = TIMEOUT;
        start(a, 2);
        start(b, 2);
        replica(a).failover(FailoverTo.LATEST, false);
        awaitInSync(a, b);
        until(() -> replica(b).integrity().orElseThrow().uncheckedBytes() == 0);
        Nonce id = writeAndSnapshot(a);
        Files.writeString(directory.resolve("b.raw"), "rot", StandardOpenOption.WRITE);
        random.nextBytes(model);
        stalling = "b";
        try (RemoteDevice client = connect(a)) {
            Pending write = client.startWrite(0, ByteBuffer.wrap(model), WriteFlag.NONE);
            await().atMost(TIMEOUT)
                    .untilAsserted(() -> assertArrayEquals(model, Files.readAllBytes(directory.resolve("a.raw"))));
            writes.release(1 << 20);
            write.await();
        }
        replica(a).crash();
        try (BlockDevice snapshot = replica(b).snapshots().open(id)) {
            assertArrayEquals(snapshots.get(id), DiskModel.read(snapshot, 0, model.length));
        }
    }

    @Test
    void damage_that_a_crash_excuses_stays_out_of_the_snapshots() throws Exception {
        NodeHost a = hosts.get(0);
        NodeHost b = hosts.get(1);
        heartbeatTimeout = Duration.ofSeconds(2);
        start(a, 2);
        start(b, 2);
        replica(a).failover(FailoverTo.LATEST, false);
        awaitInSync(a, b);
        until(() -> replica(b).integrity().orElseThrow().uncheckedBytes() == 0);
        Nonce id = writeAndSnapshot(a);
        awaitCopies(a, b);
        Files.writeString(directory.resolve("b.raw"), "rot", StandardOpenOption.WRITE);
        replica(b).crash();
        until(() -> b.replica(VOLUME).isEmpty());
        start(b, 2);
        try (BlockDevice snapshot = replica(b).snapshots().open(id)) {
            assertArrayEquals(
                    Arrays.copyOfRange(Objects.requireNonNull(snapshots.get(id)), BLOCK_BYTES, model.length),
                    DiskModel.read(snapshot, BLOCK_BYTES, model.length - BLOCK_BYTES));
            await().atMost(TIMEOUT).ignoreException(BlockException.class).until(() -> {
                boolean isInSync = replica(b).status().inSync();
                assertArrayEquals(snapshots.get(id), read(snapshot));
                return isInSync;
            });
        }
    }

    @Test
    void an_abandoned_revert_fails() throws Exception {
        NodeHost a = hosts.getFirst();
        start(a, 1);
        replica(a).failover(FailoverTo.LATEST, false);
        Nonce id = writeAndSnapshot(a);
        ReplicaSnapshots primary = replica(a).snapshots();
        awaitNoClients(a);
        stalling = "a";
        try (ExecutorService background = Executors.newVirtualThreadPerTaskExecutor()) {
            Future<QmpException> revert =
                    background.submit(() -> assertThrows(QmpException.class, () -> primary.revert(id)));
            until(writes::hasQueuedThreads);
            primary.abandonRevert();
            writes.release(1 << 20);
            assertEquals(
                    ReplicaSnapshots.ABANDONED.formatted(VOLUME), revert.get().description());
        }
        primary.revert(id);
        model = Arrays.copyOf(snapshots.get(id), model.length);
        assertVolume(a);
    }

    /// A release without snapshots would write past the journal, and rejects this format of the record.
    private void assertRefusedByEarlierReleases(String name) throws IOException {
        for (String slot : List.of(".state.0", ".state.1")) {
            String state = Files.readString(directory.resolve(name + slot));
            assertTrue(state.contains("\nmembership 2 "), state);
        }
    }

    private void revertWithACrash(Nonce id) throws Exception {
        NodeHost victim = primary();
        NodeHost other = hosts.get(hosts.indexOf(victim) == 0 ? 1 : 0);
        ReplicaNode node = replica(victim);
        try (RemoteDevice client = connect(other)) {
            client.flush();
            until(node.snapshots()::hasClients);
            assertEquals(
                    "cannot revert vm1: the volume has clients; stop the guest or disconnect them first",
                    assertThrows(QmpException.class, () -> node.snapshots().revert(id))
                            .description());
        }
        awaitNoClients(victim);
        writes.release(3);
        stalling = victim.member().name();
        try (ExecutorService background = Executors.newVirtualThreadPerTaskExecutor()) {
            Future<?> revert = background.submit(() ->
                    assertThrows(QmpException.class, () -> node.snapshots().revert(id)));
            until(writes::hasQueuedThreads);
            assertThrows(BlockException.class, () -> RemoteDevice.open(RemoteOptions.of(victim.export(VOLUME))));
            // The host notices the end of its replica, and closes it at the same time.
            Future<?> crash = background.submit(() -> {
                node.crash();
                return null;
            });
            revert.get();
            // This client arrives at a half-reverted disk, and waits.
            model = Arrays.copyOf(snapshots.get(id), model.length);
            assertVolume(other);
            writes.release(1 << 20);
            crash.get();
        }
        until(() -> victim.replica(VOLUME).isEmpty());
        assertEquals(
                Optional.empty(), replica(primary()).membership().orElseThrow().revertTo());
    }

    private void start(NodeHost host, int members) throws IOException, InterruptedException {
        String name = host.member().name();
        Path image = directory.resolve(name + ".raw");
        if (!Files.exists(image)) {
            Files.write(image, new byte[model.length]);
        }
        host.startReplica(host.replicaOptions(
                        VOLUME,
                        Disks.lone(image, "raw"),
                        hosts.stream().limit(members).map(NodeHost::member).toList())
                .state(directory.resolve(name + ".state"))
                .heartbeatTimeout(heartbeatTimeout)
                .ioTimeout(TIMEOUT)
                .diskDecorator(disk -> new Gate(new FilterDevice(disk) {
                    @Override
                    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                        if (name.equals(stalling)) {
                            writes.acquireUninterruptibly();
                        }
                        child.write(offset, source, flags);
                    }

                    @Override
                    public boolean writeNow(long offset, ByteBuffer source) {
                        return false;
                    }
                }))
                .build());
    }

    private static ReplicaNode replica(NodeHost host) {
        return host.node(VOLUME).orElseThrow();
    }

    private NodeHost primary() {
        return hosts.stream()
                .filter(host -> host.replica(VOLUME)
                        .filter(it -> it.snapshots().isPrimary())
                        .isPresent())
                .findFirst()
                .orElseThrow();
    }

    private static void awaitInSync(NodeHost... members) {
        until(() -> Stream.of(members).allMatch(host -> replica(host).status().state() == State.RUNNING));
    }

    /// Another host's client counts for two seconds after its end.
    private static void awaitNoClients(NodeHost primary) {
        until(() -> !replica(primary).snapshots().hasClients());
    }

    private static RemoteDevice connect(NodeHost host) throws BlockException {
        return RemoteDevice.open(RemoteOptions.of(host.export(VOLUME)));
    }

    /// Overwrites and zeroes random blocks.
    private void write(NodeHost host) throws Exception {
        until(() -> host.serves(VOLUME, model.length));
        try (RemoteDevice client = connect(host)) {
            for (int request = 0; request < 24; request++) {
                int offset = random.nextInt(model.length / BLOCK_BYTES) * BLOCK_BYTES;
                byte[] block = new byte[BLOCK_BYTES];
                if (request % 8 == 0) {
                    client.zero(offset, BLOCK_BYTES, WriteFlag.UNMAP);
                } else {
                    random.nextBytes(block);
                    client.write(offset, ByteBuffer.wrap(block), WriteFlag.NONE);
                }
                System.arraycopy(block, 0, model, offset, BLOCK_BYTES);
            }
            client.flush();
        }
    }

    private Nonce writeAndSnapshot(NodeHost writer) throws Exception {
        write(writer);
        ReplicaSnapshots primary = replica(primary()).snapshots();
        Nonce id = Actor.nonce();
        primary.prepare(id);
        primary.hold(id);
        primary.cut(id);
        primary.awaitDurable(id);
        snapshots.put(id, model.clone());
        write(writer);
        return id;
    }

    private static Set<Nonce> held(NodeHost host) {
        return replica(host).snapshots().list().stream()
                .map(ReplicaSnapshots.Held::id)
                .collect(Collectors.toSet());
    }

    /// Passes the catalog to some members, waits until each has exactly its snapshots, and reads them.
    private void awaitCopies(NodeHost... members) throws BlockException {
        Stream.of(members).forEach(host -> replica(host).snapshots().retain(snapshots.keySet(), deleted));
        for (NodeHost host : members) {
            until(() -> held(host).equals(snapshots.keySet()));
            for (Map.Entry<Nonce, byte[]> snapshot : snapshots.entrySet()) {
                try (BlockDevice view = replica(host).snapshots().open(snapshot.getKey())) {
                    assertArrayEquals(
                            snapshot.getValue(), read(view), host.member().name());
                }
            }
        }
    }

    private void assertVolume(NodeHost host) throws BlockException {
        try (RemoteDevice client = connect(host)) {
            assertArrayEquals(model, read(client));
        }
    }

    private static byte[] read(BlockDevice device) throws BlockException {
        byte[] bytes = new byte[(int) device.size()];
        device.read(0, ByteBuffer.wrap(bytes));
        return bytes;
    }

    private static void until(Callable<Boolean> condition) {
        await().pollInterval(Duration.ofMillis(10)).atMost(TIMEOUT).until(condition);
    }
}
