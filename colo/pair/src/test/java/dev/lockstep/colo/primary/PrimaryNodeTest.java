package dev.lockstep.colo.primary;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.OnFullBuffers;
import dev.lockstep.colo.machine.OnPeerLoss;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.ReplicaNode;
import dev.lockstep.colo.store.StateFile;
import dev.lockstep.colo.store.StateFiles;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Deque;
import java.util.List;
import java.util.Optional;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests a primary over loopback, through the interfaces that its operator and its guest use.
class PrimaryNodeTest {
    private static final int SIZE = 8 << 20;
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    @TempDir
    Path directory;

    private final MemoryDevice far = new MemoryDevice("far", SIZE);
    private final AtomicReference<Optional<DurableRecord>> farRecord = new AtomicReference<>(Optional.empty());
    private final Deque<AutoCloseable> opened = new ArrayDeque<>();
    private Path disk;
    private boolean autoResync;

    @BeforeEach
    void makeDisk() throws IOException {
        disk = makeDisk("P.raw");
    }

    private Path makeDisk(String name) throws IOException {
        Path disk = directory.resolve(name);
        try (RandomAccessFile file = new RandomAccessFile(disk.toFile(), "rw")) {
            file.setLength(SIZE);
        }
        return disk;
    }

    @AfterEach
    void closeAll() throws Exception {
        while (!opened.isEmpty()) {
            opened.pop().close();
        }
    }

    private BareSecondary secondary() throws IOException {
        BareSecondary secondary = new BareSecondary(far, farRecord);
        opened.push(secondary);
        return secondary;
    }

    private ReplicaNode primary(BareSecondary secondary, SyncMode sync) throws Exception {
        return primary(secondary, sync, OnPeerLoss.CONTINUE, Optional.empty());
    }

    private ReplicaNode primary(BareSecondary secondary, SyncMode sync, OnPeerLoss loss, Optional<Duration> every)
            throws Exception {
        ReplicaNode node = ReplicaNode.start(options(disk, secondary.address(), sync, loss, every, false));
        opened.push(node);
        return node;
    }

    private NodeOptions options(
            Path disk, Peer secondary, SyncMode sync, OnPeerLoss loss, Optional<Duration> every, boolean force) {
        NodeOptions.Builder options = NodeOptions.builder("vm1", Disks.lone(disk, "raw"))
                .role(Role.PRIMARY)
                .peer(secondary.target(), secondary.monitor())
                .export(new Address.Unix(Path.of(disk + ".sock")))
                .monitor(new Address.Unix(Path.of(disk + ".mon")))
                .state(Path.of(disk + ".lockstep"))
                .sync(sync)
                .onPeerLoss(loss)
                .autoResync(autoResync)
                .ioTimeout(Duration.ofSeconds(5))
                .onFullBuffers(OnFullBuffers.END)
                .force(force)
                .tls(secondary.tls());
        every.ifPresent(options::checkpointEvery);
        return options.build();
    }

    private RemoteDevice guest(ReplicaNode node) throws IOException {
        RemoteDevice guest =
                RemoteDevice.open(RemoteOptions.of(node.guestExports().getFirst()));
        opened.push(guest);
        return guest;
    }

    private static ByteBuffer bytes(int length, int value) {
        byte[] array = new byte[length];
        Arrays.fill(array, (byte) value);
        return ByteBuffer.wrap(array);
    }

    private void fillDisk(int value) throws IOException {
        Files.write(disk, bytes(SIZE, value).array());
    }

    private void assertSame() throws IOException {
        ByteBuffer there = ByteBuffer.allocate(SIZE);
        new Gate(far).read(0, there);
        assertArrayEquals(Files.readAllBytes(disk), there.array());
    }

    private static void awaitState(ReplicaNode node, State state) {
        await().atMost(TIMEOUT).until(() -> node.status().state() == state);
    }

    @Test
    void guest_writes_and_checkpoints_reach_both_nodes() throws Exception {
        BareSecondary secondary = secondary();
        ReplicaNode node = primary(secondary, SyncMode.NONE);
        RemoteDevice guest = guest(node);
        guest.write(4096, bytes(100_000, 7), WriteFlag.NONE);
        guest.zero(8192, 5000, WriteFlag.NONE);
        guest.discard(20_000, 9000);
        guest.flush();
        assertSame();
        long before = node.status().epoch();
        assertEquals(before + 1, node.checkpoint());
        assertEquals(before + 1, secondary.node().record().orElseThrow().epoch());
        assertTrue(node.status().inSync());
        assertTrue(node.lastPause().totalMicros() > 0);
        guest.write(0, bytes(512, 9), WriteFlag.DURABLE);
        assertSame();
    }

    @Test
    void a_full_sync_copies_everything_while_the_guest_writes() throws Exception {
        fillDisk(5);
        new Gate(far).write(0, bytes(SIZE, 6), WriteFlag.NONE);
        ReplicaNode node = ReplicaNode.start(options(
                disk, secondary().address(), SyncMode.FULL, OnPeerLoss.CONTINUE, Optional.empty(), /* force= */ true));
        opened.push(node);
        RemoteDevice guest = guest(node);
        for (int i = 0; i < 50; i++) {
            guest.write(i * 100_000L, bytes(5000, i), WriteFlag.NONE);
        }
        awaitState(node, State.RUNNING);
        assertSame();
        assertTrue(node.status().inSync());
    }

    @Test
    void unrelated_disks_are_not_paired_without_confirmation() throws Exception {
        BareSecondary secondary = secondary();
        IOException refusal = assertThrows(IOException.class, () -> primary(secondary, SyncMode.UNSPECIFIED));
        assertTrue(String.valueOf(refusal.getMessage()).contains("--sync"), refusal::toString);
    }

    @Test
    void a_rejected_join_changes_no_record_even_when_forced() throws Exception {
        BareSecondary secondary = secondary();
        ReplicaNode node = primary(secondary, SyncMode.NONE);
        Optional<DurableRecord> before = farRecord.get();
        Path other = makeDisk("Q.raw");
        NodeOptions forced =
                options(other, secondary.address(), SyncMode.FULL, OnPeerLoss.CONTINUE, Optional.empty(), true);
        IOException refusal = assertThrows(IOException.class, () -> ReplicaNode.start(forced));
        assertTrue(String.valueOf(refusal.getMessage()).contains("still connected"), refusal::toString);
        try (StateFile state = StateFiles.open(Path.of(other + ".lockstep"), Disks.lone(other, null))) {
            assertEquals(Optional.empty(), state.record());
        }
        assertEquals(before, farRecord.get());
        assertEquals(State.RUNNING, node.status().state());
    }

    @Test
    void a_missing_key_is_not_reported_as_an_unreachable_secondary() throws Exception {
        Path keys = Files.writeString(directory.resolve("keys.psk"), "alice:00112233445566778899\n");
        Peer peer = secondary().address();
        NodeOptions options = options(
                disk,
                new Peer(peer.target(), peer.monitor(), PairTls.preSharedKeys(keys, "bob")),
                SyncMode.FULL,
                OnPeerLoss.CONTINUE,
                Optional.empty(),
                false);
        IOException refusal = assertThrows(IOException.class, () -> ReplicaNode.start(options));
        assertEquals("%s has no key for the user 'bob'".formatted(keys), refusal.getMessage());
    }

    @Test
    @Slow
    void a_monitor_greeting_may_take_longer_than_the_heartbeat_timeout() throws Exception {
        BareSecondary secondary = secondary();
        Peer near = secondary.address();
        try (SlowAcceptProxy slow =
                new SlowAcceptProxy(near.monitor(), Duration.ofNanos(2 * Timing.HEARTBEAT_TIMEOUT_NANOS))) {
            Peer far = new Peer(near.target(), slow.address(), near.tls());
            ReplicaNode node =
                    ReplicaNode.start(options(disk, far, SyncMode.FULL, OnPeerLoss.CONTINUE, Optional.empty(), false));
            opened.push(node);
            awaitState(node, State.RUNNING);
            node.close();
        }
    }

    @Test
    void the_loss_of_the_secondary_is_hidden_from_the_guest_and_a_resync_restores_the_pair() throws Exception {
        BareSecondary secondary = secondary();
        ReplicaNode node = primary(secondary, SyncMode.NONE);
        RemoteDevice guest = guest(node);
        guest.write(0, bytes(4096, 1), WriteFlag.NONE);
        secondary.kill();
        guest.write(4096, bytes(4096, 2), WriteFlag.NONE);
        guest.flush();
        awaitState(node, State.DEGRADED);
        assertFalse(node.status().inSync());
        String refusal = assertThrows(QmpException.class, node::checkpoint).description();
        assertTrue(refusal.contains("resync"), refusal);

        farRecord.set(Optional.empty());
        BareSecondary next = secondary();
        node.resync(next.address().target(), next.address().monitor(), false);
        guest.write(8192, bytes(4096, 3), WriteFlag.NONE);
        awaitState(node, State.RUNNING);
        node.checkpoint();
        assertSame();
    }

    /// Data placed on the secondary where the primary never wrote shows that the range was not copied.
    @Test
    @Slow
    void a_returning_secondary_gets_a_partial_resync_automatically() throws Exception {
        autoResync = true;
        BareSecondary secondary = secondary();
        ReplicaNode node = primary(secondary, SyncMode.FULL);
        awaitState(node, State.RUNNING);
        RemoteDevice guest = guest(node);
        secondary.kill();
        guest.write(100_000, bytes(4096, 2), WriteFlag.NONE);
        awaitState(node, State.DEGRADED);
        new Gate(far).write(4 << 20, bytes(512, 9), WriteFlag.NONE);
        opened.push(new BareSecondary(far, farRecord, secondary.address()));
        awaitState(node, State.RUNNING);
        ByteBuffer there = ByteBuffer.allocate(512);
        new Gate(far).read(4 << 20, there);
        assertArrayEquals(bytes(512, 9).array(), there.array());
        guest.write(4 << 20, bytes(512, 3), WriteFlag.NONE);
        assertSame();
    }

    @Test
    void differences_are_found_and_repaired_while_the_guest_runs() throws Exception {
        BareSecondary secondary = secondary();
        ReplicaNode node = primary(secondary, SyncMode.FULL);
        awaitState(node, State.RUNNING);
        RemoteDevice guest = guest(node);
        guest.write(100_000, bytes(4096, 2), WriteFlag.NONE);
        new Gate(far).write((4 << 20) + 512, bytes(512, 9), WriteFlag.NONE);
        List<Side.Range> found = List.of(new Side.Range(4 << 20, 1 << 20));
        assertEquals(found, node.verify(0, false).differing());
        assertEquals(found, node.verify(0, true).differing());
        assertEquals(new Side.Verified(SIZE, SIZE, List.of(), List.of()), node.verify(0, false));
        assertSame();
        secondary.kill();
        awaitState(node, State.DEGRADED);
        assertThrows(IOException.class, () -> node.verify(0, false));
    }

    /// Simulates an operator who interrupts the resync command, which leaves the resync running, and repeats it.
    @Test
    @Slow
    void two_concurrent_resync_requests_pair_the_nodes_once() throws Exception {
        BareSecondary secondary = secondary();
        ReplicaNode node = primary(secondary, SyncMode.NONE);
        for (int round = 0; round < 20; round++) {
            node.goAlone();
            awaitState(node, State.DEGRADED);
            await().atMost(TIMEOUT).until(() -> secondary.node().state() == State.STALE);
            Queue<String> refusals = new ConcurrentLinkedQueue<>();
            List<Thread> operators = new ArrayList<>();
            for (int operator = 0; operator < 2; operator++) {
                operators.add(Thread.ofVirtual().start(() -> resync(node, secondary, refusals::add)));
                LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(round));
            }
            for (Thread operator : operators) {
                operator.join();
            }
            assertEquals(1, refusals.size(), refusals::toString);
            assertTrue(refusals.element().startsWith("only a degraded primary"), refusals::toString);
            awaitState(node, State.RUNNING);
        }
    }

    private static void resync(ReplicaNode node, BareSecondary to, Consumer<String> refused) {
        try {
            node.resync(to.address().target(), to.address().monitor(), false);
        } catch (IOException | InterruptedException e) {
            refused.accept(String.valueOf(e.getMessage()));
        }
    }

    @Test
    void a_returning_secondary_is_marked_stale_and_can_rejoin() throws Exception {
        BareSecondary secondary = secondary();
        ReplicaNode node = primary(secondary, SyncMode.NONE);
        RemoteDevice guest = guest(node);
        secondary.kill();
        guest.write(4096, bytes(4096, 2), WriteFlag.NONE);
        awaitState(node, State.DEGRADED);
        BareSecondary back = new BareSecondary(far, farRecord, secondary.address());
        opened.push(back);
        await().atMost(TIMEOUT).until(() -> back.node().state() == State.STALE);
        node.resync(back.address().target(), back.address().monitor(), false);
        awaitState(node, State.RUNNING);
        assertSame();
    }

    @Slow
    @Test
    void a_lost_secondary_is_still_marked_stale_after_a_failed_resync() throws Exception {
        BareSecondary secondary = secondary();
        ReplicaNode node = primary(secondary, SyncMode.NONE);
        secondary.kill();
        awaitState(node, State.DEGRADED);
        Address nobody = new Address.Unix(directory.resolve("nobody"));
        assertThrows(QmpException.class, () -> node.resync(secondary.address().target(), nobody, false));
        BareSecondary back = new BareSecondary(far, farRecord, secondary.address());
        opened.push(back);
        await().atMost(TIMEOUT).until(() -> back.node().state() == State.STALE);
    }

    @Test
    void the_stop_policy_suspends_the_guest_until_the_operator_resumes_it() throws Exception {
        BareSecondary secondary = secondary();
        ReplicaNode node = primary(secondary, SyncMode.NONE, OnPeerLoss.STOP, Optional.empty());
        RemoteDevice guest = guest(node);
        secondary.kill();
        awaitState(node, State.DEGRADED);
        AtomicBoolean done = new AtomicBoolean();
        Thread writer = Thread.ofVirtual().start(() -> {
            try {
                guest.write(0, bytes(4096, 1), WriteFlag.NONE);
                done.set(true);
            } catch (BlockException e) {
                throw new IllegalStateException(e);
            }
        });
        await().during(Duration.ofMillis(300)).atMost(TIMEOUT).untilAsserted(() -> assertFalse(done.get()));
        ByteBuffer read = ByteBuffer.allocate(512);
        guest.read(0, read);
        node.goAlone();
        writer.join();
        assertTrue(done.get());
    }

    @Test
    void a_clean_stop_of_both_lets_the_pair_resume_without_a_copy() throws Exception {
        BareSecondary secondary = secondary();
        ReplicaNode node = primary(secondary, SyncMode.NONE);
        guest(node).write(0, bytes(4096, 1), WriteFlag.NONE);
        assertSame();
        node.close();
        // A caller that waits for completion and only checks now sees no failure.
        node.awaitQuit();
        secondary.close();
        ReplicaNode again = primary(secondary(), SyncMode.UNSPECIFIED);
        assertEquals(State.RUNNING, again.status().state());
        guest(again).write(8192, bytes(4096, 1), WriteFlag.NONE);
        assertSame();
    }

    @Slow
    @Test
    void checkpoints_are_taken_automatically_when_configured() throws Exception {
        ReplicaNode node =
                primary(secondary(), SyncMode.NONE, OnPeerLoss.CONTINUE, Optional.of(Duration.ofMillis(100)));
        long first = node.status().epoch();
        await().atMost(TIMEOUT).until(() -> node.status().epoch() > first + 2);
    }
}
