package dev.lockstep.colo.replication;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Extent;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.Pending;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.WriteRecord;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.file.Flusher;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.QuorumEvent.Operation;
import dev.lockstep.colo.integrity.LocalCopy;
import dev.lockstep.colo.machine.Acknowledgement;
import dev.lockstep.colo.replication.AckPolicy.Policy;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.colo.tracking.LocalDisk;
import dev.lockstep.colo.tracking.OutOfSyncTracker;
import dev.lockstep.colo.tracking.PairListener;
import dev.lockstep.colo.tracking.Tracking;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// A local disk and its replicas on any number of peers, as one device. Thread-safe.
///
/// **Acknowledgement.** Reads come from the local disk. A write, zero, discard or flush goes to all disks at once, and
/// is acknowledged when they have finished it and the [Acknowledgement] is met. A local failure is thrown to the
/// caller. A failure of a peer is reported to the runtime, and the request waits for its decision. A waiting request
/// is sent to each required peer that is attached later. With members, [FullDisks] handles a lack of space.
///
/// **Order.** A write takes two locks on its range. It holds the first until it may be acknowledged, and reads share
/// that lock. Overlapping writes therefore reach all disks in the same order, and a read never returns data that a
/// failover could take back. It holds the second, [OutOfSyncTracker#ranges], only until the disks have finished it. The
/// steps of a resync share that lock, so they do not wait for a held request. A repair can then take older data from
/// a peer that lacks the held write, so such a write is repeated before it is acknowledged.
///
/// **Checkpoints.** A peer that keeps a checkpoint completes a write before the local disk begins it. If the block is
/// bad there, the peer can therefore still fetch its before-image.
///
/// **Discard** is a zero request that may unmap, because devices differ in what a discard leaves.
///
/// **Attaching.** A request reads the list of peers under both locks. A copy made under the second lock after
/// [#attach] therefore misses nothing.
public final class PairDevice implements BlockDevice, Abortable, Tracking.Flusher {
    public final LocalCopy localCopy;
    public final FullDisks fullDisks;

    private final Gate local;
    public final PairListener listener;
    private final RangeLock unacknowledged = new RangeLock();
    private final RangeLock inFlight;
    private final OutOfSyncTracker outOfSync;

    private final AckPolicy ackPolicy = new AckPolicy();

    /// Lets concurrent flushes share one round to all disks. The disks themselves keep a failure.
    private final Flusher flusher = Flusher.retrying(() -> {
        acknowledge(flush(peers()));
        return null;
    });

    public final WriteWatch writeWatch = new WriteWatch();

    /// Slows the guest before a switchover.
    public final WriteThrottle writeThrottle = new WriteThrottle();

    /// Whether the local disk has failed. Its tests drain its gate, at which an event loop must not wait.
    public volatile boolean diskFailed;

    /// Whether the peer keeps a checkpoint, and can repair its blocks from this disk.
    public volatile boolean writesPeerFirst;

    /// Creates a device without a peer, which acknowledges requests from the local disk alone.
    public PairDevice(LocalDisk disk, PairListener listener) {
        this.local = disk.gate();
        this.listener = listener;
        this.outOfSync = disk.outOfSync();
        this.inFlight = outOfSync.ranges;
        this.localCopy = new LocalCopy(disk, this::peers, listener);

        this.fullDisks = new FullDisks(disk, ackPolicy, listener);
    }

    @Override
    public String description() {
        return "pair on " + local.description();
    }

    @Override
    public long size() {
        return local.size();
    }

    /// Zero and discard support follow the local disk's zero support; the gates emulate the rest.
    @Override
    public Capabilities capabilities() {
        Capabilities below = local.capabilities();
        boolean zeroes = below.zero() == Support.NATIVE;
        return new Capabilities(
                below.readOnly(),
                Support.NATIVE,
                below.zero(),
                zeroes ? Support.NATIVE : Support.NONE,
                1,
                false,
                below.preferredBlockSize(),
                true);
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        noteGuestRequest();
        awaitingPeers(() -> {
            try (var _ = unacknowledged.shared(offset, target.remaining())) {
                localCopy.read(offset, target);
            }
        });
    }

    /// Repeats a read of a bad block for as long as writes wait for a peer, which may have the block.
    private void awaitingPeers(IoAction<BlockException> read) throws BlockException {
        for (long failedNanos = 0; ; ) {
            Policy tried = ackPolicy.policy();
            try {
                read.run();
                return;
            } catch (BlockException e) {
                failedNanos = failedNanos == 0 ? System.nanoTime() : failedNanos;
                if (!BadBlock.isCauseOf(e) || !ackPolicy.awaitPeers(tried, failedNanos)) {
                    throw e;
                }
            }
        }
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        noteGuestRequest();
        try (var range = unacknowledged.tryShared(offset, target.remaining())) {
            return range != null && localCopy.readNow(offset, target);
        }
    }

    private void noteGuestRequest() {
        for (AttachedPeer peer : peers()) {
            peer.onGuestRequest.run();
        }
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        return local.extents(offset, length);
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        if (writesPeerFirst && flags.contains(WriteFlag.FUA)) {
            // The disks still sync at the same time.
            write(offset, source, WriteFlag.without(flags, WriteFlag.FUA));
            flush();
            return;
        }
        noteGuestRequest();
        change(offset, source, flags).run();
        source.position(source.limit());
        writeThrottle.pause();
    }

    private Change change(long offset, ByteBuffer source, Set<WriteFlag> flags) {
        int length = source.remaining();
        return new Change(offset, length, flags, _ -> {
            ReplicatedRequest request = writeRequest(offset, source.duplicate(), flags);
            if (!outOfSync.tracking().rules().marksOnSecondary()) {
                outOfSync.begin(offset, length);
            }
            return writesPeerFirst
                    ? request.runPeersFirst(
                            peers(),
                            () -> startLocalWrite(offset, source, flags).await())
                    : request.startTogether(peers(), () -> startLocalWrite(offset, source, flags));
        });
    }

    static ReplicatedRequest writeRequest(long offset, ByteBuffer data, Set<WriteFlag> flags) {
        return new ReplicatedRequest(
                Operation.WRITE, offset, data.remaining(), peer -> peer.startWrite(offset, data.duplicate(), flags));
    }

    /// Declines unless exactly the attached peers are needed, and the range is free and marked.
    @Override
    public @Nullable Pending startWriteNow(WriteRecord record, long offset, ByteBuffer source) {
        int length = source.remaining();
        boolean isHealthy = !diskFailed && !writeThrottle.isActive() && !localCopy.hasEdges(offset, length);
        RangeLock.Hold first = isHealthy ? unacknowledged.tryExclusive(offset, length) : null;
        if (first == null) {
            return null;
        }
        return first.keepFor(() -> {
            RangeLock.Hold second = inFlight.tryExclusive(offset, length);
            return second == null ? null : second.keepFor(() -> startLocked(record, offset, source, second));
        });
    }

    private @Nullable Pending startLocked(WriteRecord record, long offset, ByteBuffer source, RangeLock.Hold second) {
        Change change = change(offset, source, WriteFlag.NONE);
        Policy policy = change.beginAttempt();
        if (!policy.isSteady() || !outOfSync.beginNow(offset, source.remaining())) {
            return null;
        }
        noteGuestRequest();
        ReplicatedRequest request = writeRequest(offset, source, WriteFlag.NONE);
        request.startNow(
                record, source, policy.peers(), () -> local.startWriteNow(record, offset, source), writesPeerFirst);
        return () -> change.complete(() -> {
            try (second) {
                return change.track(request.finish(
                        () -> startLocalWrite(offset, source, WriteFlag.NONE).await()));
            }
        });
    }

    /// Whether writes wait, as they do while too few members are in sync.
    public boolean holdsWrites() {
        return ackPolicy.policy().needed().holds();
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        if (flags.contains(WriteFlag.FAST)) {
            checkFastZero(offset, length);
        }
        Set<WriteFlag> unconditional = WriteFlag.without(flags, WriteFlag.FAST);
        Sender sender = isRepeated -> {
            ReplicatedRequest request = new ReplicatedRequest(
                    Operation.WRITE, offset, length, peer -> peer.startZero(offset, length, unconditional));
            outOfSync.begin(offset, length);
            if (writesPeerFirst) {
                // The local disk may no longer reject what the peer has done.
                return request.runPeersFirst(peers(), () -> local.zero(offset, length, unconditional));
            }
            // A rejection would claim that the first attempt has changed nothing.
            Set<WriteFlag> asked = isRepeated ? unconditional : flags;
            ReplicatedRequest.OnLocal onLocal = () -> local.zero(offset, length, asked);
            return asked.contains(WriteFlag.FAST)
                    ? request.runInTurn(peers(), onLocal)
                    : request.runTogether(peers(), onLocal);
        };
        new Change(offset, length, flags, sender).run();
    }

    /// Runs a write on all disks, and returns when they have finished it.
    private interface Sender {
        ReplicatedRequest run(boolean isRepeated) throws BlockException;
    }

    /// Returns when the disks have finished one attempt of a write, and that has released the second lock.
    private interface Attempt {
        ReplicatedRequest finish() throws BlockException;
    }

    /// A write or a zero request, until it may be acknowledged. One thread at a time uses it.
    private final class Change {
        private final long offset;
        private final long length;
        private final Set<WriteFlag> flags;
        private final Sender sender;

        /// The policy and the count of repairs when the last attempt began.
        private Policy sentUnder = ackPolicy.policy();

        private long repairs = localCopy.repairCount();
        private boolean isRepeated;

        Change(long offset, long length, Set<WriteFlag> flags, Sender sender) {
            this.offset = offset;
            this.length = length;
            this.flags = flags;
            this.sender = sender;
        }

        void run() throws BlockException {
            ackPolicy.awaitNoHold();
            try (var _ = unacknowledged.exclusive(offset, length)) {
                complete(this::attempt);
            }
        }

        private ReplicatedRequest attempt() throws BlockException {
            awaitingPeers(() -> localCopy.checkEdges(offset, length));
            try (var _ = inFlight.exclusive(offset, length)) {
                Policy _ = beginAttempt();
                return track(sender.run(isRepeated));
            }
        }

        /// The caller holds both locks.
        Policy beginAttempt() {
            sentUnder = ackPolicy.policy();
            repairs = localCopy.repairCount();
            return sentUnder;
        }

        ReplicatedRequest track(ReplicatedRequest request) throws BlockException {
            PairDevice.this.track(request, offset, length, flags);
            return request;
        }

        /// Returns when the write may be acknowledged. The caller holds the first lock.
        void complete(Attempt first) throws BlockException {
            try {
                acknowledge(first.finish());
                isRepeated = true;
                // Without a change of the policy, every peer that a repair may read has completed the write.
                while (ackPolicy.hasChangedSince(sentUnder) && wasRepaired()) {
                    acknowledge(attempt());
                }
            } catch (BlockException e) {
                if (isRepeated || (e.kind() == Kind.TIMEOUT && localCopy.repairCount() != repairs)) {
                    // A peer may have received the write after a repair had undone it on the local disk.
                    OutOfSyncTracker.add(outOfSync.differing, offset, length);
                }
                throw e;
            }
        }

        /// Waits for a repair that has read the range, and may not be counted yet.
        private boolean wasRepaired() {
            inFlight.exclusive(offset, length).close();
            return localCopy.repairCount() != repairs;
        }
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        zero(offset, length, WriteFlag.UNMAP);
    }

    @Override
    public void flush() throws BlockException {
        ackPolicy.awaitNoHold();
        flusher.flush();
    }

    /// Flushes the local disk and some peers, without waiting for a decision. A failure of a peer is
    /// also reported to the listener.
    public ReplicatedRequest flush(List<AttachedPeer> peers) {
        boolean coversPeers = !peers.isEmpty();
        for (AttachedPeer peer : peers) {
            coversPeers &= peer.hasRecentWrites;
        }
        Tracking.Flush covered = outOfSync.tracking().beginFlush();
        ReplicatedRequest request = ReplicatedRequest.flush();
        if (local.beginsRequests()) {
            request.startTogether(peers, local::startFlush);
        } else {
            request.runTogether(peers, local::flush);
        }
        covered.end(coversPeers && request.succeeded());
        return request.loseFailedPeers(listener);
    }

    /// Flushes the peers' disks alone. A failure is reported to the listener.
    public void flushPeer() {
        ReplicatedRequest.flush().runOn(peers()).loseFailedPeers(listener);
    }

    /// Flushes the local disk and one peer for the runtime, and throws the failure of either.
    @Override
    public void flushWith(AttachedPeer peer) throws BlockException {
        ReplicatedRequest request = flush(List.of(peer));
        BlockException failure = request.peerFailure == null ? request.localFailure : request.peerFailure;
        if (failure != null) {
            throw failure;
        }
    }

    /// Does nothing: the caller owns the disks.
    @Override
    public void close() {}

    /// Replicates all further writes to a peer, whose disk may be larger than the local one.
    public void attach(AttachedPeer peer) {
        if (peer.gate.size() < size()) {
            throw new IllegalArgumentException("%s has %d bytes, %s has %d"
                    .formatted(description(), size(), peer.gate.description(), peer.gate.size()));
        }
        ackPolicy.attach(peer);
    }

    /// Records whether an attached peer is in sync.
    public void setInSync(AttachedPeer peer, boolean inSync) {
        if (inSync && !peer.inSync) {
            outOfSync.tracking().peerInSync();
            peer.hasRecentWrites = true;
        }
        peer.inSync = inSync;
    }

    /// Stops replicating to a peer. The caller drains its gate before closing it.
    public void detach(AttachedPeer peer) {
        ackPolicy.detach(peer);
    }

    /// Returns the attached peers.
    public List<AttachedPeer> peers() {
        return ackPolicy.policy().peers();
    }

    /// Returns the attached peers that are in sync.
    @Override
    public List<AttachedPeer> peersInSync() {
        return peers().stream().filter(peer -> peer.inSync).toList();
    }

    /// Sets the condition for acknowledging requests, including those that wait.
    public void permit(Acknowledgement needed) {
        ackPolicy.need(needed);
    }

    /// Limits how long a request waits for a decision before it fails.
    public void limitHold(long nanos) {
        ackPolicy.timeoutNanos = nanos;
    }

    /// Fails all present and future requests that wait for a decision.
    @Override
    public void abort(BlockException cause) {
        ackPolicy.abort(cause);
    }

    /// Returns the tracker of out-of-sync ranges.
    public OutOfSyncTracker outOfSync() {
        return outOfSync;
    }

    /// Returns when the disks have finished the writes that are in flight now. They may still be held.
    public void awaitWritesInFlight() {
        inFlight.shared(0, size()).close();
    }

    /// Copies the ranges in which a write failed to the peers, since the disks may differ there. Without a peer
    /// it does nothing: the next resync covers them. A failure of a peer is reported to the listener.
    ///
    /// @throws BlockException if a local read failed; the disks still differ
    public void reconcile() throws BlockException {
        List<AttachedPeer> peers = peers();
        if (peers.isEmpty()) {
            return;
        }

        ClusterBitmap differing = outOfSync.differing;
        for (long cluster = differing.nextSet(0);
                cluster < differing.size();
                cluster = differing.nextSet(cluster + 1)) {
            long offset = cluster * OutOfSyncTracker.CLUSTER_BYTES;
            int length = (int) Math.min(OutOfSyncTracker.CLUSTER_BYTES, size() - offset);
            ByteBuffer buffer = CopyBuffers.take().limit(length);
            try (var _ = inFlight.shared(offset, length)) {
                if (!BadBlock.tryRead(local::read, offset, buffer)) {
                    // Their resync handles the bad block. That of a pair copies only the tracked clusters.
                    peers.forEach(peer -> localCopy.lose(peer, offset, length, BadBlock.at(local, offset)));
                    outOfSync.add(offset, length);
                    differing.clear(cluster);
                    continue;
                }
                ReplicatedRequest request = writeRequest(offset, buffer, WriteFlag.NONE);
                track(request.runOn(peers), offset, length, WriteFlag.NONE);
                if (request.succeeded()) {
                    differing.clear(cluster);
                }
            } finally {
                CopyBuffers.giveBack(buffer);
            }
        }
    }

    /// Starts a write to the local disk, or completes it. The source's position does not move.
    private Pending startLocalWrite(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        // Each member marks its own write, so their bitmaps are synced at the same time.
        outOfSync.begin(offset, source.remaining());
        if (flags.isEmpty() && local.writeNow(offset, source.duplicate())) {
            return Pending.DONE;
        }
        if (local.beginsRequests()) {
            return local.startWrite(offset, source.duplicate(), flags);
        }
        local.write(offset, source.duplicate(), flags);
        return Pending.DONE;
    }

    private void checkFastZero(long offset, long length) throws BlockException {
        boolean fast = local.capabilities().zero() == Support.NATIVE
                && peers().stream().allMatch(peer -> peer.gate.capabilities().zero() == Support.NATIVE);
        if (!fast) {
            throw BlockException.at(
                    Kind.UNSUPPORTED, this, "zero", offset, length, "one of the disks cannot zero quickly");
        }
    }

    /// Tracks a finished write as out of sync until the next flush, unless it is durable on all disks. A peer that
    /// failed it is failed first, so that no flush can succeed there and clear the range.
    private void track(ReplicatedRequest request, long offset, long length, Set<WriteFlag> flags)
            throws BlockException {
        boolean isDurable = flags.contains(WriteFlag.FUA);
        fullDisks.settle(request, offset, length, isDurable);
        request.loseFailedPeers(listener);
        if (!request.refused() && !(isDurable && request.coversPeers())) {
            outOfSync.add(offset, length);
            if (request.localFailure != null && request.hasPeers()) {
                OutOfSyncTracker.add(outOfSync.differing, offset, length);
            }
        }
    }

    /// Throws a local failure, or waits until the request may be acknowledged.
    private void acknowledge(ReplicatedRequest request) throws BlockException {
        BlockException failure = request.localFailure;
        if (failure != null) {
            if (!request.refused()) {
                listener.localFailed(request.failure(failure));
                fullDisks.handOverIfFull(request.failure(failure));
            }
            throw failure;
        }
        ackPolicy.awaitAcknowledgement(request, listener);
        writeWatch.completed();
    }
}
