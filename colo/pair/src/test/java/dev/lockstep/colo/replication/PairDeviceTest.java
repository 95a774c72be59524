package dev.lockstep.colo.replication;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Records;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.colo.machine.Acknowledgement;
import dev.lockstep.colo.primary.MissingChecksums;
import dev.lockstep.colo.primary.Verification;
import dev.lockstep.colo.primary.VerifyRequest;
import dev.lockstep.colo.resync.ResyncTask;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.colo.tracking.OutOfSyncTracker;
import dev.lockstep.colo.tracking.Tracking;
import dev.lockstep.nbd.MetaContext;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

class PairDeviceTest {
    private static final int SIZE = 1 << 20;

    private final FaultyDisk near = new FaultyDisk("near", SIZE, 1);
    private final FaultyDisk far = new FaultyDisk("far", SIZE, 2);
    private final Recorder notifications = new Recorder();
    private final PairDevice pair = Peers.device(near, notifications);
    private final Gate guest = new Gate(pair);

    private void pairUp() {
        Peers.attachInSync(pair, far);
    }

    private static ResyncTask fullResync(PairDevice device, AttachedPeer replica) {
        device.outOfSync().tracking().invalidate();
        return new ResyncTask(device, replica, Optional.empty());
    }

    private static ByteBuffer bytes(int length, int value) {
        byte[] array = new byte[length];
        Arrays.fill(array, (byte) value);
        return ByteBuffer.wrap(array);
    }

    private void assertSame() {
        assertArrayEquals(near.bytes(), far.bytes());
    }

    @Test
    void concurrent_overlapping_histories_leave_both_children_equal() throws Exception {
        long seed = Seeds.get();
        System.out.println("seed " + seed);
        pairUp();
        List<Request> guests = new ArrayList<>();
        for (int i = 0; i < 8; i++) {
            Random random = new Random(seed + i);
            guests.add(new Request(() -> writeRandomData(random, 200)));
        }
        guests.forEach(Request::succeeds);
        assertSame();
        assertEquals(0, notifications.peerFailures.size());
    }

    private void writeRandomData(Random random, int requests) throws BlockException {
        for (int i = 0; i < requests; i++) {
            int length = 1 + random.nextInt(3000);
            // A few hot kilobytes, so that most requests overlap others.
            int offset = random.nextInt(8000);
            switch (random.nextInt(8)) {
                case 0 -> guest.zero(offset, length, WriteFlag.NONE);
                case 1 -> guest.discard(offset, length);
                case 2 -> guest.flush();
                case 3 -> guest.write(offset, bytes(length, random.nextInt()), WriteFlag.DURABLE);
                case 4 -> guest.zero(offset, length, java.util.Set.of(WriteFlag.FAST));
                default -> Records.write(guest, offset, bytes(length, random.nextInt()), WriteFlag.NONE, i);
            }
        }
    }

    @Test
    void random_peer_failures_are_hidden_from_the_guest_and_no_write_is_acknowledged_before_the_decision()
            throws Exception {
        long seed = Seeds.get();
        System.out.println("seed " + seed);
        for (int round = 0; round < 8; round++) {
            oneLoss(new Random(seed + round));
        }
    }

    private void oneLoss(Random random) {
        FaultyDisk local = new FaultyDisk("near", SIZE, random.nextLong());
        FaultyDisk remote = new FaultyDisk("far", SIZE, random.nextLong());
        remote.failAtWrite = 1 + random.nextInt(200);
        Recorder recorder = new Recorder();
        PairDevice device = Peers.device(local, recorder);
        Peers.attachInSync(device, remote);
        AtomicInteger acknowledged = new AtomicInteger();
        List<Request> writers = new ArrayList<>();
        for (int i = 0; i < 6; i++) {
            Random own = new Random(random.nextLong());
            writers.add(new Request(() -> {
                for (int k = 0; k < 60; k++) {
                    device.write(own.nextInt(9000), bytes(600, own.nextInt()), WriteFlag.NONE);
                    acknowledged.incrementAndGet();
                }
            }));
        }
        await().until(() -> recorder.peerFailures.size() == 1);
        // Once every writer has hit the failure, no write completes until the decision.
        int[] before = {-1};
        await().until(() -> {
            int now = acknowledged.get();
            boolean still = now == before[0];
            before[0] = now;
            return still;
        });
        assertTrue(acknowledged.get() < remote.failAtWrite, "only the writes that the peer has are acknowledged");
        device.permit(Acknowledgement.LOCAL_ONLY);
        Peers.detachAll(device);
        writers.forEach(Request::succeeds);
        assertEquals(360, acknowledged.get());
        assertEquals(1, recorder.peerFailures.size());
        assertTrue(device.outOfSync().bytes() > 0);
    }

    @Test
    void a_flush_reaches_both_disks_and_clears_the_out_of_sync_ranges() throws BlockException {
        pairUp();
        guest.write(0, bytes(4096, 7), WriteFlag.NONE);
        assertEquals(OutOfSyncTracker.CLUSTER_BYTES, pair.outOfSync().bytes());
        guest.flush();
        assertEquals(1, near.flushes.get());
        assertEquals(1, far.flushes.get());
        assertEquals(0, pair.outOfSync().bytes());
    }

    @Test
    void a_durable_write_is_out_of_sync_unless_a_peer_in_sync_has_it() throws BlockException {
        long cluster = OutOfSyncTracker.CLUSTER_BYTES;
        guest.write(0, bytes(512, 1), WriteFlag.DURABLE);
        AttachedPeer peer = Peers.attach(pair, far);
        guest.write(cluster, bytes(512, 2), WriteFlag.DURABLE);
        assertEquals(2 * cluster, pair.outOfSync().bytes());

        pair.setInSync(peer, true);
        guest.write(2 * cluster, bytes(512, 3), WriteFlag.DURABLE);
        guest.zero(3 * cluster, 512, WriteFlag.DURABLE);
        assertEquals(2 * cluster, pair.outOfSync().bytes());
    }

    @Test
    void a_read_waits_for_a_write_until_the_peer_has_it() throws BlockException {
        FaultDevice slow = new FaultDevice(new Gate(far));
        Peers.attachInSync(pair, slow);
        FaultDevice.Rule hold = slow.add(Fault.hold());
        Request write = new Request(() -> Records.write(guest, 0, bytes(512, 1), WriteFlag.NONE, 1));
        await().until(() -> hold.hits() == 1);
        Request read = waitingRead(1);

        hold.remove();

        write.succeeds();
        read.succeeds();
        assertSame();
    }

    @Test
    void a_read_waits_for_a_durable_write_that_the_peer_failed_until_the_node_continues_alone() throws BlockException {
        Peers.attachInSync(pair, new FaultDevice(new Gate(far), Fault.error(BlockException.Kind.IO)));
        Request write = new Request(() -> guest.write(0, bytes(512, 1), WriteFlag.DURABLE));
        await().until(() -> notifications.peerFailures.size() == 1);
        Request read = waitingRead(1);

        pair.permit(Acknowledgement.LOCAL_ONLY);

        write.succeeds();
        read.succeeds();
        assertEquals(OutOfSyncTracker.CLUSTER_BYTES, pair.outOfSync().bytes());
    }

    private Request waitingRead(int expected) throws BlockException {
        ByteBuffer found = ByteBuffer.allocate(512);
        assertFalse(pair.readNow(0, found));
        Request read = new Request(() -> {
            guest.read(0, found);
            if (found.get(0) != expected) {
                throw new IllegalStateException("read " + found.get(0));
            }
        });
        read.assertStillPending();
        return read;
    }

    @Test
    void both_disks_flush_at_the_same_time() {
        FaultDevice slow = new FaultDevice(new Gate(near));
        PairDevice device = Peers.device(slow, notifications);
        Peers.attachInSync(device, far);
        FaultDevice.Rule hold = slow.add(Fault.hold());
        Request flush = new Request(device::flush);
        await().until(() -> hold.hits() == 1 && far.flushes.get() == 1);
        hold.remove();
        flush.succeeds();
    }

    @Test
    void the_replication_context_reports_the_out_of_sync_ranges() throws BlockException {
        pairUp();
        MetaContext context = MetaContext.replication(pair.outOfSync());
        long size = pair.size();
        assertEquals(List.of(new MetaContext.Status(size, 0)), context.statuses(0, size));
        pair.write(OutOfSyncTracker.CLUSTER_BYTES, ByteBuffer.allocate(512), WriteFlag.NONE);
        List<MetaContext.Status> written = List.of(
                new MetaContext.Status(OutOfSyncTracker.CLUSTER_BYTES, 0),
                new MetaContext.Status(OutOfSyncTracker.CLUSTER_BYTES, 1),
                new MetaContext.Status(size - 2 * OutOfSyncTracker.CLUSTER_BYTES, 0));
        assertEquals(written, context.statuses(0, size));
        Tracking.Flush before = pair.outOfSync().tracking().beginFlush();
        assertEquals(written, context.statuses(0, size), "while both nodes flush");
        before.end(true);
        assertEquals(List.of(new MetaContext.Status(size, 0)), context.statuses(0, size));
        Peers.detachAll(pair);
        Peers.attach(pair, new MemoryDevice("fresh", size));
        pair.outOfSync().tracking().invalidate();
        assertEquals(List.of(new MetaContext.Status(size, 1)), context.statuses(0, size));
        pair.setInSync(pair.peers().getFirst(), true);
        assertEquals(List.of(new MetaContext.Status(size, 0)), context.statuses(0, size));
    }

    @Test
    void a_flush_of_only_one_disk_leaves_its_ranges_out_of_sync() throws BlockException {
        pairUp();
        guest.write(0, bytes(4096, 7), WriteFlag.NONE);
        far.failure = new BlockException(Kind.IO, "no more");
        Request flush = new Request(guest::flush);
        flush.assertStillPending();
        pair.permit(Acknowledgement.LOCAL_ONLY);
        flush.succeeds();
        assertEquals(OutOfSyncTracker.CLUSTER_BYTES, pair.outOfSync().bytes());
    }

    @Test
    void a_flush_that_began_during_a_resync_leaves_its_ranges_out_of_sync() throws BlockException {
        FilterDevice peer = new FilterDevice(new Gate(far)) {
            @Override
            public void flush() throws BlockException {
                super.flush();
                pair.setInSync(pair.peers().getFirst(), true);
            }
        };
        Peers.require(pair, Peers.attach(pair, peer));
        guest.write(0, bytes(4096, 7), WriteFlag.NONE);
        guest.flush();
        assertEquals(OutOfSyncTracker.CLUSTER_BYTES, pair.outOfSync().bytes());
        guest.flush();
        assertEquals(0, pair.outOfSync().bytes());
    }

    @Test
    void a_local_disk_error_reaches_the_guest_and_the_range_is_reconciled() throws BlockException {
        pairUp();
        near.badByte = 5000;
        BlockException failure =
                assertThrows(BlockException.class, () -> guest.write(4096, bytes(4096, 9), WriteFlag.NONE));
        assertEquals(Kind.IO, failure.kind());
        assertEquals(1, notifications.localFailures.size());
        assertEquals(0, notifications.peerFailures.size());
        assertThrows(BlockException.class, pair::reconcile);
        near.badByte = -1;
        guest.flush();
        pair.reconcile();
        assertSame();
        assertEquals(OutOfSyncTracker.CLUSTER_BYTES, pair.outOfSync().bytes(), "until the next flush");
    }

    @Test
    void verification_keeps_the_peer_and_repaired_ranges_are_out_of_sync_until_a_flush() throws BlockException {
        FilterDevice peer = new FilterDevice(new Gate(far)) {
            @Override
            public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                pair.outOfSync().tracking().beginFlush().end(true);
                super.write(offset, source, flags);
            }
        };
        Peers.attachInSync(pair, peer);
        far.fill((byte) 3);
        far.badByte = 5000;
        assertThrows(BlockException.class, this::repair);
        assertEquals(0, notifications.peerFailures.size());
        far.badByte = -1;
        assertFalse(repair());
        assertTrue(repair());
        assertEquals(SIZE, pair.outOfSync().bytes());
    }

    /// Repairs the disk, and returns whether it was already equal on both nodes.
    private boolean repair() throws BlockException {
        return new Verification(
                        pair,
                        pair.localCopy.gate,
                        pair.peersInSync(),
                        Optional.empty(),
                        VerifyRequest.preferring(0, "primary"),
                        new MissingChecksums())
                .run()
                .verified()
                .differing()
                .isEmpty();
    }

    @Test
    void a_failed_local_range_needs_no_reconciliation_without_a_peer() throws BlockException {
        pairUp();
        near.badByte = 5000;
        assertThrows(BlockException.class, () -> guest.write(4096, bytes(4096, 9), WriteFlag.NONE));
        Peers.detachAll(pair);
        pair.reconcile();
    }

    @Test
    void the_stop_policy_suspends_writes_and_only_the_reads_that_overlap_them_until_a_new_peer_connects()
            throws BlockException {
        pairUp();
        far.failure = new BlockException(Kind.GONE, "cut");
        Request inFlight = new Request(() -> guest.write(0, bytes(512, 1), WriteFlag.NONE));
        await().until(() -> notifications.peerFailures.size() == 1);
        pair.permit(Acknowledgement.HOLD);
        Peers.detachAll(pair);
        Request later = new Request(() -> guest.write(512, bytes(512, 2), WriteFlag.NONE));
        later.assertStillPending();
        inFlight.assertStillPending();
        guest.read(512, ByteBuffer.allocate(4096));
        Request overlapping = new Request(() -> guest.read(0, ByteBuffer.allocate(512)));
        overlapping.assertStillPending();
        FaultyDisk next = new FaultyDisk("next", SIZE, 3);
        next.fill((byte) 0x55);
        AttachedPeer replica = Peers.attach(pair, next);
        Peers.require(pair, replica);
        inFlight.succeeds();
        later.succeeds();
        overlapping.succeeds();
        fullResync(pair, replica).run();
        assertArrayEquals(near.bytes(), next.bytes());
    }

    @Test
    void a_resync_copies_a_record_that_was_written_without_a_peer() throws BlockException {
        PairDevice primary = Peers.device(near, notifications);
        fullResync(primary, Peers.attach(primary, far)).run();
        Peers.detachAll(primary);
        primary.permit(Acknowledgement.LOCAL_ONLY);
        assertEquals(0, primary.outOfSync().bytes());
        Records.write(primary, 0, bytes(512, 7), WriteFlag.NONE, 1);
        new ResyncTask(primary, Peers.attach(primary, far), Optional.empty()).run();
        assertEquals(7, far.bytes()[0]);
    }

    @Test
    void a_suspended_write_fails_at_shutdown() {
        pairUp();
        pair.permit(Acknowledgement.HOLD);
        Request held = new Request(() -> guest.write(0, bytes(512, 1), WriteFlag.NONE));
        held.assertStillPending();
        guest.fail(new BlockException(Kind.GONE, "the server stops"));
        await().until(held::done);
        assertTrue(held.failure.get() instanceof BlockException);
    }

    @Slow
    @Test
    void a_resync_under_guest_writes_makes_the_disks_equal_and_reports_progress() throws Exception {
        long seed = Seeds.get();
        System.out.println("seed " + seed);
        FaultyDisk big = new FaultyDisk("near", 20 << 20, seed);
        FaultyDisk copy = new FaultyDisk("far", 20 << 20, seed + 1);
        copy.fill((byte) 0x77);
        PairDevice device = Peers.device(big, notifications);
        Random random = new Random(seed);
        for (int i = 0; i < 50; i++) {
            device.write(random.nextInt(18 << 20), bytes(5000, random.nextInt()), WriteFlag.NONE);
        }
        AttachedPeer replica = Peers.attach(device, copy);
        Peers.require(device, replica);
        List<Request> writers = new ArrayList<>();
        for (int i = 0; i < 4; i++) {
            Random own = new Random(random.nextLong());
            writers.add(new Request(() -> {
                for (int k = 0; k < 200; k++) {
                    device.write(own.nextInt(18 << 20), bytes(3000, own.nextInt()), WriteFlag.NONE);
                }
            }));
        }
        ResyncTask sync = fullResync(device, replica);
        sync.run();
        writers.forEach(Request::succeeds);
        assertArrayEquals(big.bytes(), copy.bytes());
        assertEquals(20 << 20, sync.doneBytes());
    }

    @Test
    void a_resync_that_ends_late_does_not_count_for_the_next_peer() throws BlockException {
        FaultyDisk next = new FaultyDisk("next", SIZE, 3);
        near.fill((byte) 1);
        ResyncTask late = fullResync(pair, Peers.attach(pair, far));
        Peers.detachAll(pair);
        AttachedPeer replica = Peers.attach(pair, next);
        pair.outOfSync().tracking().invalidate();
        late.run();
        assertEquals(0, next.writes.get());
        assertFalse(replica.inSync || replica.hasRecentWrites);
    }

    @Test
    void a_resync_stops_on_the_first_failure_or_on_cancellation() {
        AttachedPeer replica = Peers.attach(pair, far);
        Peers.require(pair, replica);
        ResyncTask cancelled = fullResync(pair, replica);
        cancelled.cancel("the server stops");
        assertThrows(BlockException.class, cancelled::run);
        assertEquals(0, notifications.peerFailures.size());
        far.failure = new BlockException(Kind.IO, "disk full");
        assertThrows(BlockException.class, () -> fullResync(pair, replica).run());
        assertEquals(1, notifications.peerFailures.size());
    }
}
