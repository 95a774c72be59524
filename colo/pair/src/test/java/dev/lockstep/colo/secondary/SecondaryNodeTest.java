package dev.lockstep.colo.secondary;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.SecondaryOptions.Buffers;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.OnPeerLoss;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.ReplicaNode;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests a complete in-process secondary through its real listeners.
class SecondaryNodeTest {
    private static final int SIZE = 4 << 20;
    private static final int CLUSTER = 64 << 10;
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    @TempDir
    Path directory;

    private ReplicaNode node;
    private BarePrimary primary;
    private Buffers buffers;
    private long seed = 1;
    private long limitBytes = 1L << 30;

    @BeforeEach
    void start() throws Exception {
        Files.write(directory.resolve("S.raw"), new byte[SIZE]);
        buffers = Buffers.Directory.of(directory.resolve("buffers"));
        startNode(false);
        primary = newPrimary();
    }

    @AfterEach
    void end() throws Exception {
        primary.close();
        node.close();
    }

    @Test
    void guest_io_and_promotion_fail_until_a_primary_has_joined() throws Exception {
        assertEquals(State.WAITING, node.status().state());
        assertNull(node.status().peer());
        try (RemoteDevice guest = guest()) {
            assertThrows(BlockException.class, () -> guest.read(0, ByteBuffer.allocate(512)));
        }
        assertThrows(IOException.class, () -> node.failover(FailoverTo.CHECKPOINT, false));
        assertThrows(BlockException.class, () -> primary.attach(new Nonce(0, 0)));
        primary.join(SyncMode.NONE, false);
        assertEquals(State.RUNNING, node.status().state());
        try (RemoteDevice guest = guest()) {
            assertReads(guest, 0, 0, 512);
        }
    }

    @Test
    void the_guest_sees_checkpoints_and_not_what_is_written_between_them() throws Exception {
        primary.join(SyncMode.NONE, false);
        primary.write(1, 0, 1 << 20);
        try (RemoteDevice guest = guest()) {
            assertReads(guest, 0, 0, 1 << 20);
            guest.write(2 << 20, BarePrimary.filled(7, 4096), WriteFlag.NONE);
            assertReads(guest, 7, 2 << 20, 4096);
            assertEquals((1 << 20) + CLUSTER, node.status().bufferedBytes());
            primary.checkpoint();
            assertEquals(primary.epoch(), node.status().epoch());
            assertEquals(0, node.status().bufferedBytes());
            assertReads(guest, 1, 0, 1 << 20);
            assertReads(guest, 0, 2 << 20, 4096);
        }
    }

    @Test
    void a_duplicate_checkpoint_request_is_answered_twice_and_applied_once() throws Exception {
        primary.join(SyncMode.NONE, false);
        Message.Checkpoint next = primary.next();
        assertEquals(new Message.Checkpointed(next.epoch()), primary.ask(next));
        assertEquals(new Message.Checkpointed(next.epoch()), primary.ask(next));
        assertEquals(next.epoch(), node.status().epoch());
        Message.Checkpoint foreign = new Message.Checkpoint(primary.nonce(), next.generation(), next.epoch() + 1);
        assertThrows(IOException.class, () -> primary.ask(foreign));
    }

    @Test
    void a_full_sync_leaves_the_copy_inconsistent_until_its_final_checkpoint() throws Exception {
        primary.join(SyncMode.FULL, false);
        assertEquals(State.SYNCING, node.status().state());
        primary.write(5, 0, SIZE);
        assertEquals(0, node.status().bufferedBytes(), "nothing is saved during a sync");
        try (RemoteDevice guest = guest()) {
            assertThrows(BlockException.class, () -> guest.read(0, ByteBuffer.allocate(512)));
        }
        primary.checkpoint();
        assertEquals(State.RUNNING, node.status().state());
        try (RemoteDevice guest = guest()) {
            assertReads(guest, 5, 0, SIZE);
        }
    }

    @Slow
    @Test
    void an_interrupted_full_sync_leaves_an_inconsistent_copy_that_cannot_be_promoted() throws Exception {
        primary.join(SyncMode.FULL, false);
        primary.write(5, 0, 4096);
        primary.crash();
        awaitState(State.INCONSISTENT);
        assertThrows(IOException.class, () -> node.failover(FailoverTo.CHECKPOINT, true));
        assertThrows(IOException.class, () -> node.failover(FailoverTo.LATEST, false));
        restart(false);
        assertEquals(State.INCONSISTENT, node.status().state());
        node.failover(FailoverTo.LATEST, true);
        try (RemoteDevice guest = guest()) {
            assertReads(guest, 5, 0, 4096);
        }
    }

    @Test
    void until_a_full_sync_is_complete_the_checkpoint_before_it_can_be_served() throws Exception {
        buffers = new Buffers.Durable(directory.resolve("durable"));
        restart(false);
        primary.close();
        primary = newPrimary();
        primary.join(SyncMode.NONE, false);
        primary.write(1, 0, 1 << 20);
        primary.checkpoint();
        primary.write(2, 0, 4096);
        for (int sync = 0; sync < 2; sync++) {
            primary.crash();
            State disconnected = sync == 0 ? State.DEGRADED : State.INCONSISTENT;
            await().atMost(TIMEOUT).until(() -> node.status().state() == disconnected);
            primary.join(SyncMode.FULL, false);
            assertEquals(State.SYNCING, node.status().state());
            primary.write(3 + sync, 512 << 10, 1 << 20);
            try (RemoteDevice guest = guest()) {
                assertReads(guest, 1, 0, 1 << 20);
            }
        }
        primary.crash();
        awaitState(State.INCONSISTENT);
        restart(false);
        assertEquals(State.INCONSISTENT, node.status().state());
        assertThrows(IOException.class, () -> node.failover(FailoverTo.CHECKPOINT, false));
        node.failover(FailoverTo.CHECKPOINT, true);
        try (RemoteDevice guest = guest()) {
            assertReads(guest, 1, 0, 1 << 20);
            assertReads(guest, 0, 1 << 20, 1 << 20);
        }
    }

    @Slow
    @ParameterizedTest
    @ValueSource(ints = {0, SIZE / 4 - CLUSTER})
    void a_full_sync_drops_the_previous_state_when_there_is_no_space_for_it(int buffered) throws Exception {
        limitBytes = SIZE / 4;
        restart(false);
        primary.close();
        primary = newPrimary();
        primary.join(SyncMode.NONE, false);
        primary.write(1, 0, buffered);
        primary.crash();
        awaitState(State.DEGRADED);
        primary.join(SyncMode.FULL, false);
        for (int offset = 0; offset < SIZE; offset += CLUSTER) {
            primary.write(5, offset, CLUSTER);
        }
        await().atMost(TIMEOUT).until(() -> node.status().bufferedBytes() == 0);
        primary.checkpoint();
        try (RemoteDevice guest = guest()) {
            assertReads(guest, 5, 0, SIZE);
        }
    }

    @Test
    void a_failover_to_the_checkpoint_keeps_it_and_the_guests_writes_on_the_disk_alone() throws Exception {
        primary.join(SyncMode.NONE, false);
        primary.write(1, 0, 1 << 20);
        primary.checkpoint();
        primary.write(9, 0, 512 << 10);
        String generation = String.valueOf(node.status().generation());
        try (RemoteDevice guest = guest()) {
            guest.write(3 << 20, BarePrimary.filled(3, 8192), WriteFlag.NONE);
            assertThrows(IOException.class, () -> node.failover(FailoverTo.CHECKPOINT, false));
            primary.crash();
            awaitState(State.DEGRADED);
            assertFalse(node.status().inSync());
            assertEquals(512 << 10, node.failover(FailoverTo.CHECKPOINT, false).droppedBytes());
            assertReads(guest, 1, 0, 1 << 20);
            assertReads(guest, 3, 3 << 20, 8192);
            guest.write(4096, BarePrimary.filled(4, 4096), WriteFlag.NONE);
            guest.flush();
            awaitState(State.DEGRADED);
            assertEquals(Role.PRIMARY, node.status().role());
            assertNotEquals(generation, node.status().generation());
            assertEquals(0, node.status().bufferedBytes());
            assertThrows(IOException.class, () -> node.failover(FailoverTo.CHECKPOINT, true));
        }
        try (Gate disk = disk()) {
            assertReads(disk, 1, 0, 4096);
            assertReads(disk, 4, 4096, 4096);
            assertReads(disk, 1, 8192, (1 << 20) - 8192);
            assertReads(disk, 3, 3 << 20, 8192);
        }
    }

    @Test
    void a_failover_to_the_latest_keeps_the_primarys_writes_unless_the_guest_wrote() throws Exception {
        primary.join(SyncMode.NONE, false);
        primary.write(9, 0, 512 << 10);
        try (RemoteDevice guest = guest()) {
            guest.write(3 << 20, BarePrimary.filled(3, 8192), WriteFlag.NONE);
            primary.crash();
            awaitState(State.DEGRADED);
            assertThrows(IOException.class, () -> node.failover(FailoverTo.LATEST, false));
            node.failover(FailoverTo.LATEST, true);
            assertReads(guest, 9, 0, 512 << 10);
            assertReads(guest, 0, 3 << 20, 8192);
            guest.write(0, BarePrimary.filled(4, 4096), WriteFlag.NONE);
            guest.flush();
        }
        try (Gate disk = disk()) {
            assertReads(disk, 4, 0, 4096);
        }
    }

    @Test
    void a_new_session_fences_the_old_one_permanently() throws Exception {
        primary.join(SyncMode.NONE, false);
        Gate old = primary.remote();
        Nonce oldSession = primary.session();
        primary.write(1, 0, 4096);
        try (BarePrimary other = newPrimary()) {
            assertThrows(IOException.class, () -> other.join(SyncMode.NONE, true));
            primary.stopHeartbeats();
            awaitState(State.DEGRADED);
            primary.write(2, 0, 4096);
            other.join(SyncMode.NONE, true);
            assertThrows(BlockException.class, () -> old.write(0, BarePrimary.filled(8, 4096), WriteFlag.NONE));
            assertThrows(BlockException.class, () -> primary.attach(oldSession));
            assertThrows(IOException.class, () -> primary.ask(primary.next()));
            assertReads(other.remote(), 2, 0, 4096);
        }
    }

    @Slow
    @Test
    void a_stale_node_is_promoted_only_by_force() throws Exception {
        primary.join(SyncMode.NONE, false);
        primary.crash();
        awaitState(State.DEGRADED);
        primary.notifyStale();
        assertEquals(State.STALE, node.status().state());
        assertThrows(IOException.class, () -> node.failover(FailoverTo.CHECKPOINT, false));
        restart(false);
        assertEquals(State.STALE, node.status().state());
        assertThrows(IOException.class, () -> node.failover(FailoverTo.LATEST, false));
        node.failover(FailoverTo.LATEST, true);
    }

    @Slow
    @Test
    void an_unrelated_primary_cannot_mark_the_secondary_stale() throws Exception {
        primary.join(SyncMode.NONE, false);
        assertThrows(IOException.class, () -> primary.ask(new Message.PeerStale(Identity.first(primary.nonce()))));
        assertEquals(State.RUNNING, node.status().state());
    }

    @Slow
    @Test
    void a_clean_stop_of_both_lets_the_pair_resume_and_shows_the_checkpoint() throws Exception {
        primary.join(SyncMode.NONE, false);
        primary.write(6, 0, 4096);
        primary.leave();
        primary.crash();
        restart(false);
        assertEquals(State.WAITING, node.status().state());
        assertTrue(node.status().inSync());
        try (RemoteDevice guest = guest()) {
            assertReads(guest, 6, 0, 4096);
        }
        primary = newPrimary(primary.record().orElseThrow());
        primary.join(SyncMode.UNSPECIFIED, false);
        assertEquals(State.RUNNING, node.status().state());
    }

    @Test
    void a_restart_after_an_unclean_session_reports_the_lost_checkpoint() throws Exception {
        primary.join(SyncMode.NONE, false);
        primary.write(6, 0, 4096);
        primary.crash();
        restart(false);
        assertEquals(State.DEGRADED, node.status().state());
        try (RemoteDevice guest = guest()) {
            assertThrows(BlockException.class, () -> guest.read(0, ByteBuffer.allocate(512)));
        }
        DurableRecord before = primary.record().orElseThrow();
        primary.close();
        primary = newPrimary(before);
        assertThrows(IOException.class, () -> primary.join(SyncMode.UNSPECIFIED, false));
        assertThrows(IOException.class, () -> node.failover(FailoverTo.CHECKPOINT, false));
        node.failover(FailoverTo.LATEST, true);
        try (RemoteDevice guest = guest()) {
            assertReads(guest, 6, 0, 4096);
        }
    }

    @Slow
    @Test
    void a_clean_stop_keeps_what_the_guest_wrote_over_durable_buffers_flushed_or_not() throws Exception {
        buffers = new Buffers.Durable(directory.resolve("durable"));
        restart(false);
        primary.close();
        primary = newPrimary();
        primary.join(SyncMode.NONE, false);
        primary.crash();
        awaitState(State.DEGRADED);
        try (RemoteDevice guest = guest()) {
            guest.write(0, BarePrimary.filled(4, 4096), WriteFlag.NONE);
        }
        restart(false);
        try (RemoteDevice guest = guest()) {
            assertReads(guest, 4, 0, 4096);
        }
    }

    @Slow
    @Test
    void a_promoted_node_serves_after_a_restart_and_is_overwritten_only_by_force() throws Exception {
        primary.join(SyncMode.NONE, false);
        primary.crash();
        awaitState(State.DEGRADED);
        node.failover(FailoverTo.LATEST, false);
        try (RemoteDevice guest = guest()) {
            guest.write(0, BarePrimary.filled(4, 4096), WriteFlag.NONE);
            guest.flush();
        }
        restart(false);
        assertEquals(Role.PRIMARY, node.status().role());
        try (RemoteDevice guest = guest()) {
            assertReads(guest, 4, 0, 4096);
        }
        restart(true);
        assertEquals(Role.SECONDARY, node.status().role());
        assertEquals(State.WAITING, node.status().state());
    }

    @Test
    void a_promoted_node_pairs_with_a_new_secondary_while_its_guest_runs() throws Exception {
        primary.join(SyncMode.NONE, false);
        primary.write(1, 0, 1 << 20);
        primary.checkpoint();
        primary.crash();
        awaitState(State.DEGRADED);
        node.failover(FailoverTo.CHECKPOINT, false);
        Path otherDisk = directory.resolve("T.raw");
        Files.write(otherDisk, new byte[SIZE]);
        try (ReplicaNode other = ReplicaNode.start(options("T", false));
                RemoteDevice guest = guest()) {
            awaitState(State.DEGRADED);
            QmpException noPeer = assertThrows(QmpException.class, () -> node.resync(false));
            assertTrue(noPeer.description().endsWith("pass --secondary and --secondary-monitor"));
            node.resync(NbdUri.parse(other.status().listen()), monitor("T"), false);
            guest.write(2 << 20, BarePrimary.filled(8, 1 << 20), WriteFlag.NONE);
            assertReads(guest, 1, 0, 1 << 20);
            awaitState(State.RUNNING);
            long epoch = node.checkpoint();
            assertEquals(epoch, other.status().epoch());
            assertEquals(-1, Files.mismatch(directory.resolve("S.raw"), otherDisk));
            assertTrue(node.status().inSync());
            node.close();
            // The primary may exit when its session is fenced; the secondary still completes the operation.
            await().until(() -> other.status().state() == State.WAITING);
        }
    }

    @Test
    void a_checkpoint_command_is_local_without_a_session_and_rejected_during_one() throws Exception {
        primary.join(SyncMode.NONE, false);
        assertThrows(IOException.class, () -> node.checkpoint());
        try (RemoteDevice guest = guest()) {
            guest.write(0, BarePrimary.filled(4, 4096), WriteFlag.NONE);
            primary.crash();
            awaitState(State.DEGRADED);
            assertReads(guest, 4, 0, 4096);
            long before = node.status().epoch();
            assertEquals(before + 1, node.checkpoint());
            assertReads(guest, 0, 0, 4096);
        }
    }

    @Test
    void two_processes_cannot_share_a_disk_or_a_buffer_directory() throws Exception {
        IOException refused = assertThrows(IOException.class, () -> ReplicaNode.start(options("S", false)));
        assertTrue(String.valueOf(refused.getMessage()).length() > 20, refused::toString);
    }

    private void awaitState(State state) {
        await().atMost(TIMEOUT).until(() -> node.status().state() == state);
    }

    private void startNode(boolean force) throws Exception {
        node = ReplicaNode.start(options("S", force));
    }

    private void restart(boolean force) throws Exception {
        node.close();
        startNode(force);
    }

    private BarePrimary newPrimary() throws Exception {
        return new BarePrimary(NbdUri.parse(node.status().listen()), monitor("S"), seed++);
    }

    private BarePrimary newPrimary(DurableRecord record) throws Exception {
        BarePrimary next = newPrimary();
        next.remember(record);
        return next;
    }

    private Address monitor(String disk) {
        return Address.parse("unix:" + directory.resolve(disk + ".monitor"));
    }

    private NodeOptions options(String disk, boolean force) {
        return NodeOptions.builder("vm1", Disks.lone(directory.resolve(disk + ".raw"), "raw"))
                .role(Role.SECONDARY)
                .mode(Mode.COLO)
                .buffers(buffers)
                .bufferLimit(limitBytes)
                .listen(Address.parse("127.0.0.1:0"))
                .export(Address.parse("unix:" + directory.resolve(disk + ".guest")))
                .monitor(monitor(disk))
                .state(directory.resolve(disk + ".state"))
                .onPeerLoss(OnPeerLoss.CONTINUE)
                .force(force)
                .build();
    }

    private RemoteDevice guest() throws BlockException {
        return RemoteDevice.open(RemoteOptions.of(node.guestExports().getFirst()));
    }

    /// Returns an in-memory copy of the disk file, without the buffers.
    private Gate disk() throws IOException {
        ByteBuffer bytes = ByteBuffer.wrap(Files.readAllBytes(directory.resolve("S.raw")));
        var memory = new MemoryDevice(SIZE);
        memory.write(0, bytes, WriteFlag.NONE);
        return new Gate(memory);
    }

    private static void assertReads(BlockDevice device, int value, long offset, int length) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(length);
        device.read(offset, bytes);
        assertEquals(
                -1, bytes.flip().mismatch(BarePrimary.filled(value, length)), "the first byte that is not " + value);
    }
}
