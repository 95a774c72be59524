package dev.lockstep.colo.resync;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static dev.lockstep.colo.resync.Member.LAST;
import static dev.lockstep.colo.resync.Member.block;
import static dev.lockstep.colo.resync.Member.read;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.integrity.RecoveryExport;
import dev.lockstep.colo.integrity.ScrubDevice;
import dev.lockstep.colo.machine.Acknowledgement;
import dev.lockstep.colo.replication.PairDevice;
import dev.lockstep.colo.replication.Peers;
import dev.lockstep.colo.replication.Recorder;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.colo.tracking.LocalDisk;
import dev.lockstep.colo.tracking.OutOfSyncTracker;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests writes whose block is repaired, or marked as lost, before they are acknowledged.
class RepeatedWriteTest {
    private static void resync(PairDevice primary, AttachedPeer peer) throws BlockException {
        new ResyncIo(primary, peer).copy(LAST, block(0), false);
    }

    private static PairDevice promote(Member own, FilterDevice disk) {
        OutOfSyncTracker marks = new OutOfSyncTracker(own.image.size(), null);
        marks.useMembers();
        return new PairDevice(
                new LocalDisk(
                        new Gate(disk), new Gate(own.device), marks, Optional.empty(), () -> Optional.of(own.device)),
                new Recorder());
    }

    private static void loseRequiredPeer(PairDevice primary) throws BlockException {
        AttachedPeer lost = new Member().join(primary, true);
        Peers.require(primary, lost);
        primary.detach(lost);
    }

    private static Thread startHeld(FutureTask<?> task) {
        Thread thread = Thread.startVirtualThread(task);
        await().until(() -> thread.getState() == Thread.State.TIMED_WAITING);
        return thread;
    }

    /// The returning member has every acknowledged write, so its older block is a valid repair until the write
    /// completes.
    @ParameterizedTest
    @ValueSource(ints = {2, 0})
    void a_held_write_is_repeated_if_a_repair_has_undone_it(int value) throws Exception {
        Member own = new Member();
        PairDevice primary = own.promote();
        loseRequiredPeer(primary);
        FutureTask<Integer> writing = new FutureTask<>(() -> {
            if (value == 0) {
                primary.zero(LAST, BLOCK_BYTES, WriteFlag.NONE);
            } else {
                primary.write(LAST, block(value), WriteFlag.NONE);
            }
            return read(primary::read, LAST);
        });
        startHeld(writing);
        own.damage(9);

        Member returning = new Member();
        AttachedPeer peer = returning.join(primary, true);
        resync(primary, peer);
        assertEquals(1, read(own.device::read, LAST));
        Peers.require(primary, peer);
        assertEquals(value, writing.get());
        assertEquals(value, read(returning.device::read, LAST));
    }

    /// The write is released after the repair has read the older block, and before the repair is counted.
    @Test
    void a_held_write_waits_for_a_repair_that_has_begun_and_is_repeated_on_every_member() throws Exception {
        Member own = new Member();
        PairDevice primary = own.promote();
        loseRequiredPeer(primary);
        FutureTask<Void> writing = new FutureTask<>(() -> {
            primary.write(LAST + 512, block(2).limit(512), WriteFlag.DURABLE);
            return null;
        });
        Thread writer = startHeld(writing);
        own.damage(9);

        Member returning = new Member();
        AttachedPeer source = Peers.attach(primary, new FilterDevice(returning.device) {
            @Override
            public void read(long offset, ByteBuffer target) throws BlockException {
                super.read(offset, target);
                Peers.require(primary, primary.peers().getFirst());
                await().until(() -> writing.isDone() || LockSupport.getBlocker(writer) instanceof RangeLock);
            }
        });
        primary.setInSync(source, true);
        source.exports = _ -> ScrubDevice.ofSecondary(returning.disk(), () -> {});
        Member rebuilt = new Member().damage(0);
        resync(primary, rebuilt.join(primary, false));
        writing.get();

        for (Member member : List.of(own, returning, rebuilt)) {
            ByteBuffer data = block(0);
            member.device.read(LAST, data);
            assertEquals(block(1).putInt(512, 2), data.clear());
        }
    }

    /// The resync finds no usable copy. The write reaches the member before the mark for the lost block does.
    @ParameterizedTest
    @ValueSource(strings = {"unchecked", "damaged", "no race"})
    void a_held_write_is_repeated_if_a_resync_has_marked_its_block_as_lost(String copy) throws Exception {
        Member own = new Member();
        PairDevice primary = own.promote();
        loseRequiredPeer(primary);
        FutureTask<Void> writing = new FutureTask<>(() -> {
            primary.write(LAST, block(2), WriteFlag.DURABLE);
            return null;
        });
        Thread writer = startHeld(writing);
        own.damage(9);

        Member returning = copy.equals("damaged") ? new Member().damage(8) : Member.unchecked(1);
        AttachedPeer peer = returning.join(primary, true);
        AttachedPeer.Connector exports = peer.exports;
        peer.exports = suffix -> !suffix.equals(RecoveryExport.EXPORT_SUFFIX) || copy.equals("no race")
                ? exports.open(suffix)
                : new FilterDevice(exports.open(suffix)) {
                    @Override
                    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                        Peers.require(primary, peer);
                        await().until(() -> writing.isDone() || LockSupport.getBlocker(writer) instanceof RangeLock);
                        super.write(offset, source, flags);
                    }
                };
        resync(primary, peer);
        Peers.require(primary, peer);
        writing.get();

        primary.setInSync(peer, true);
        assertEquals(2, read(primary::read, LAST));
        assertEquals(2, read(returning.device::read, LAST));
    }

    /// A repair undoes the first block of a held write, and the peer then receives the write.
    ///
    /// @param cause why the write is not repeated
    @ParameterizedTest
    @ValueSource(strings = {"lost edge", "timeout"})
    void a_write_that_fails_after_a_repair_is_reconciled(String cause) throws Exception {
        int first = LAST - OutOfSyncTracker.CLUSTER_BYTES;
        Member own = new Member();
        PairDevice primary = own.promote();
        loseRequiredPeer(primary);
        FutureTask<Void> writing = new FutureTask<>(() -> {
            primary.write(first, ByteBuffer.allocate(LAST + 512 - first).putInt(0, 2), WriteFlag.NONE);
            return null;
        });
        startHeld(writing);
        own.image.write(first, block(9), WriteFlag.NONE);

        Member returning = new Member();
        AttachedPeer peer = returning.join(primary, true);
        new ResyncIo(primary, peer).copy(first, block(0), false);
        if (cause.equals("timeout")) {
            primary.permit(new Acknowledgement(true, Set.of(peer.session)));
            await().until(() -> read(returning.device::read, first) == 2);
            primary.limitHold(0);
            primary.permit(Acknowledgement.HOLD);
        } else {
            // The peer has no usable copy of the last block.
            returning.device.write(LAST, block(1).putInt(1024, 8), WriteFlag.NONE);
            peer.repairSource = false;
            own.damage(9);
            Peers.require(primary, peer);
        }
        assertInstanceOf(
                BlockException.class,
                assertThrows(ExecutionException.class, writing::get).getCause());

        primary.reconcile();
        assertEquals(read(own.device::read, first), read(returning.device::read, first));
    }

    @Test
    void a_pair_resyncs_a_differing_cluster_that_has_a_bad_block() throws Exception {
        Member own = new Member();
        own.isPair = true;
        PairDevice primary = own.promote();
        AttachedPeer peer = new Member().join(primary, true);
        OutOfSyncTracker.add(primary.outOfSync().differing, LAST, BLOCK_BYTES);
        own.damage(9);

        primary.reconcile();
        assertNotNull(peer.gate.failure());
        assertEquals(OutOfSyncTracker.CLUSTER_BYTES, primary.outOfSync().bytes());
    }

    /// Like a `TableDevice`, the disk cannot zero quickly once a repair has allocated the block.
    @Test
    void a_repeated_fast_zero_is_not_rejected() throws Exception {
        Member own = new Member();
        PairDevice primary = promote(own, new FilterDevice(own.device) {
            boolean isAllocated;

            @Override
            public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                isAllocated = true;
                super.write(offset, source, flags);
            }

            @Override
            public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
                if (isAllocated && flags.contains(WriteFlag.FAST)) {
                    throw new BlockException(BlockException.Kind.UNSUPPORTED, "a fast zero is not possible");
                }
                super.zero(offset, length, flags);
            }
        });
        loseRequiredPeer(primary);
        FutureTask<Void> zeroing = new FutureTask<>(() -> {
            primary.zero(LAST, BLOCK_BYTES, Set.of(WriteFlag.FAST));
            return null;
        });
        startHeld(zeroing);
        own.damage(9);
        Member returning = new Member();
        AttachedPeer peer = returning.join(primary, true);
        resync(primary, peer);
        Peers.require(primary, peer);
        zeroing.get();

        assertEquals(0, read(own.device::read, LAST));
        assertEquals(0, read(returning.device::read, LAST));
    }

    /// The repair is next in line for the range, and the write's first check permits it.
    @Test
    void a_write_that_was_never_held_is_repeated_after_a_repair() throws Exception {
        Member own = new Member();
        Member returning = new Member();
        List<PairDevice> primary = new ArrayList<>();
        List<FutureTask<Void>> resyncs = new ArrayList<>();
        primary.add(promote(own, new FilterDevice(own.device) {
            @Override
            public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                super.write(offset, source, flags);
                if (resyncs.isEmpty()) {
                    own.damage(9);
                    AttachedPeer peer = returning.join(primary.getFirst(), true);
                    resyncs.add(new FutureTask<>(() -> {
                        resync(primary.getFirst(), peer);
                        return null;
                    }));
                    Thread thread = Thread.startVirtualThread(resyncs.getFirst());
                    await().until(() -> LockSupport.getBlocker(thread) instanceof RangeLock);
                }
            }
        }));
        primary.getFirst().write(LAST, block(2), WriteFlag.DURABLE);
        resyncs.getFirst().get();
        assertEquals(2, read(own.device::read, LAST));
        assertEquals(2, read(returning.device::read, LAST));
    }

    /// Each pass sees a repair, and the first `changes` passes see another policy.
    @ParameterizedTest
    @ValueSource(ints = {0, 1, 3})
    void a_write_is_repeated_once_for_each_change_and_keeps_its_flags(int changes) throws Exception {
        Member own = new Member();
        List<PairDevice> primary = new ArrayList<>();
        List<Set<WriteFlag>> passes = new ArrayList<>();
        primary.add(promote(own, new FilterDevice(own.device) {
            @Override
            public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                super.write(offset, source, flags);
                primary.getFirst().localCopy.mark(0, 1);
                if (passes.size() < changes) {
                    primary.getFirst().permit(Acknowledgement.HOLD);
                }
                primary.getFirst().permit(Acknowledgement.LOCAL_ONLY);
                passes.add(flags);
            }
        }));
        primary.getFirst().write(LAST, block(2), WriteFlag.DURABLE);
        assertEquals(Collections.nCopies(changes + 1, WriteFlag.DURABLE), passes);
        assertEquals(2, read(own.device::read, LAST));
    }
}
