package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.Extent;
import dev.lockstep.block.InlineWaits;
import dev.lockstep.block.Pending;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.machine.Acknowledgement;
import dev.lockstep.colo.primary.AckPolicy.Policy;
import dev.lockstep.colo.primary.PairListener.Failure;
import dev.lockstep.colo.primary.PairListener.Operation;
import java.nio.ByteBuffer;
import java.util.BitSet;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// A local disk and its replica on a peer, as one device. Thread-safe.
///
/// **Acknowledgement.** Reads come from the local disk. A write, zero, discard or flush is acknowledged
/// when both disks have completed it. The local disk alone suffices under [Acknowledgement#LOCAL_ONLY],
/// which the runtime sets only after storing that the peer is outdated. A local failure is thrown to
/// the caller. A failure of the peer is reported to the runtime, and the request waits for its
/// decision.
///
/// **Order.** A write locks its range until it may be acknowledged. Overlapping writes therefore reach
/// both disks in the same order, and a read never returns data that a failover could take back. Reads
/// and the steps of a resync share the lock.
///
/// **Discard** is a zero request that may unmap, because devices differ in what a discard leaves.
///
/// **Attaching.** A request checks for a peer once, under its range lock. A copy made under that lock
/// after [#attach] therefore misses nothing.
///
/// @hidden
public final class PairDevice implements BlockDevice, Abortable {
    /// The longest write that an event loop awaits itself.
    private static final int INLINE_BYTES_MAX = 16 << 10;

    private final Gate local;
    private final PairListener listener;
    private final RangeLock ranges;
    private final OutOfSyncTracker outOfSync;
    private final InlineWaits waits = new InlineWaits();
    private final AckPolicy ackPolicy = new AckPolicy();

    /// The throttle of the latest resync, which takes note of the guest's requests.
    volatile ResyncThrottle throttle = new ResyncThrottle();

    /// Slows the guest before a switchover.
    final WriteThrottle writeThrottle = new WriteThrottle();

    /// Whether the local disk has failed. Its tests drain its gate, at which an event loop must not wait.
    volatile boolean diskFailed;

    /// Creates a pair without a peer, which acknowledges requests from the local disk alone.
    public PairDevice(Gate local, OutOfSyncTracker outOfSync, PairListener listener) {
        this.local = local;
        this.listener = listener;
        this.outOfSync = outOfSync;
        this.ranges = outOfSync.ranges;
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
        throttle.noteGuestRequest();
        try (var _ = ranges.shared(offset, target.remaining())) {
            local.read(offset, target);
        }
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        throttle.noteGuestRequest();
        try (var range = ranges.tryShared(offset, target.remaining())) {
            return range != null && local.readNow(offset, target);
        }
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        return local.extents(offset, length);
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        throttle.noteGuestRequest();
        ackPolicy.awaitNoHold();
        int length = source.remaining();
        waits.begins();
        try (var _ = ranges.exclusive(offset, length)) {
            outOfSync.begin(offset, length);
            ReplicatedRequest attempt = new ReplicatedRequest(ackPolicy.policy().replica())
                    .runTogether(
                            peer -> peer.startWrite(offset, source.duplicate(), flags),
                            () -> writeLocal(offset, source, flags));
            finishWrite(attempt, offset, length);
        } finally {
            waits.ends();
        }
        writeThrottle.pause();
    }

    /// Succeeds if there is no peer, or if a small write is the only request in flight.
    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        throttle.noteGuestRequest();
        if (writeThrottle.isActive() || diskFailed) {
            return false;
        }
        Policy now = ackPolicy.policy();
        if (now.replica() != null && !now.needed().sessions().isEmpty()) {
            if (writeInline(now.replica(), offset, source) && ackPolicy.policy().equals(now)) {
                source.position(source.limit());
                return true;
            }
            waits.handsOver();
            return false;
        }
        if (now.replica() != null || !now.needed().isLocalOnly()) {
            return false;
        }
        int length = source.remaining();
        RangeLock.Hold range = ranges.tryExclusive(offset, length);
        if (range == null) {
            return false;
        }
        try (range) {
            if (!ackPolicy.policy().equals(now)
                    || !outOfSync.beginNow(offset, length)
                    || !local.writeNow(offset, source)) {
                return false;
            }
            outOfSync.add(offset, length);
            return true;
        }
    }

    /// Writes to both disks from an event loop. If one is slow or fails, returns false so that [#write]
    /// repeats the request. The range then stays locked until this attempt may be acknowledged.
    private boolean writeInline(AttachedPeer replica, long offset, ByteBuffer source) {
        int length = source.remaining();
        if (length > INLINE_BYTES_MAX
                || Thread.currentThread().isVirtual()
                || !waits.mayWait() // Called first, because it must notice concurrent requests.
                || replica.gate.inFlight() > 0) {
            return false;
        }
        RangeLock.Hold range = ranges.tryExclusive(offset, length);
        if (range == null) {
            return false;
        }
        if (!outOfSync.beginNow(offset, length)) {
            range.close();
            return false;
        }
        // A late request outlives the caller's buffer.
        ByteBuffer copy = ByteBuffer.allocate(length).put(source.duplicate()).flip();
        ReplicatedRequest attempt = new ReplicatedRequest(replica);
        if (attempt.succeedsSoon(
                peer -> peer.startWrite(offset, copy.duplicate(), WriteFlag.NONE),
                () -> local.writeNow(offset, source.duplicate())
                        ? Pending.DONE
                        : local.startWrite(offset, copy.duplicate(), WriteFlag.NONE))) {
            outOfSync.add(offset, length);
            range.close();
            waits.inTime();
            return true;
        }
        waits.late();
        Thread.startVirtualThread(() -> finishLate(attempt, range, offset, length));
        return false;
    }

    private void finishLate(ReplicatedRequest attempt, RangeLock.Hold range, long offset, int length) {
        try (range) {
            attempt.awaitBoth();
            finishWrite(attempt, offset, length);
        } catch (BlockException _) {
            // The client receives the outcome of the repeated request.
        }
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        if (flags.contains(WriteFlag.FAST)) {
            checkFastZero(offset, length);
        }
        ackPolicy.awaitNoHold();
        try (var _ = ranges.exclusive(offset, length)) {
            outOfSync.begin(offset, length);
            ReplicatedRequest.BeginOnPeer onPeer =
                    peer -> peer.startZero(offset, length, WriteFlag.without(flags, WriteFlag.FAST));
            ReplicatedRequest.OnLocal onLocal = () -> local.zero(offset, length, flags);
            ReplicatedRequest attempt = new ReplicatedRequest(ackPolicy.policy().replica());
            if (flags.contains(WriteFlag.FAST)) {
                attempt.runInTurn(onLocal, onPeer);
            } else {
                attempt.runTogether(onPeer, onLocal);
            }
            finishWrite(attempt, offset, length);
        }
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        zero(offset, length, WriteFlag.UNMAP);
    }

    @Override
    public void flush() throws BlockException {
        ackPolicy.awaitNoHold();
        ReplicatedRequest attempt = flushBoth(ackPolicy.policy().replica());
        acknowledge(attempt, Operation.FLUSH, 0, 0);
    }

    /// Flushes both disks for the runtime, without waiting for a decision. A failure of the peer is
    /// also reported to the listener.
    ///
    /// @return the failures; a missing peer is not one
    public FlushOutcome flushNow() {
        ReplicatedRequest attempt = flushBoth(ackPolicy.policy().replica());
        return new FlushOutcome(attempt.localFailure, attempt.peerFailure);
    }

    /// Flushes the peer's disk alone. A failure is reported to the listener.
    public void flushPeer() {
        ReplicatedRequest attempt = new ReplicatedRequest(ackPolicy.policy().replica());
        reportPeer(attempt.runTogether(Gate::startFlush, () -> {}), Operation.FLUSH, 0, 0);
    }

    /// Flushes the local disk and one peer for the runtime, and throws the failure of either.
    void flushWith(AttachedPeer replica) throws BlockException {
        ReplicatedRequest attempt = flushBoth(replica);
        BlockException failure = attempt.peerFailure == null ? attempt.localFailure : attempt.peerFailure;
        if (failure != null) {
            throw failure;
        }
    }

    /// Clears the marks of the write-intent bitmap in the regions that have not been written since the previous call.
    /// Flushes both disks first if the guest has not.
    void clearIdleMarks() throws BlockException {
        BitSet idle = outOfSync.idleRegions();
        AttachedPeer replica = ackPolicy.policy().replica();
        if (replica != null && replica.inSync && outOfSync.hasUnflushed(idle)) {
            flushWith(replica);
        }
        outOfSync.clearMarks(idle);
    }

    /// The result of a flush: for each disk, its failure or null.
    public record FlushOutcome(
            @Nullable BlockException localFailure, @Nullable BlockException peerFailure) {}

    /// Does nothing: the caller owns both disks.
    @Override
    public void close() {}

    /// Replicates all further writes to `peer`, which may be larger than the local disk.
    ///
    /// @param inSync whether the peer is in sync already; otherwise call [#peerInSync] after the resync
    AttachedPeer attach(Gate peer, boolean inSync) {
        if (peer.size() < size()) {
            throw new IllegalArgumentException(
                    "%s has %d bytes, %s has %d".formatted(description(), size(), peer.description(), peer.size()));
        }
        AttachedPeer replica = new AttachedPeer(peer);
        ackPolicy.peer(replica);
        if (inSync) {
            peerInSync();
        }
        return replica;
    }

    /// Records that the attached peer is in sync. Must not run concurrently with [#attach].
    void peerInSync() {
        AttachedPeer replica = ackPolicy.policy().replica();
        if (replica != null && !replica.inSync) {
            outOfSync.peerInSync();
            replica.hasRecentWrites = true;
            replica.inSync = true;
        }
    }

    /// Stops replicating. The caller drains the peer's gate before closing it.
    public void detach() {
        ackPolicy.peer(null);
    }

    /// Sets the condition for acknowledging requests, including those that wait.
    public void permit(Acknowledgement needed) {
        ackPolicy.need(needed);
    }

    /// Limits how long a request waits for a decision before it fails.
    public void limitHold(long nanos) {
        ackPolicy.timeoutNanos = nanos;
    }

    /// Fails the attached peer's gate, without notifying the listener.
    public void losePeer(BlockException cause) {
        AttachedPeer replica = ackPolicy.policy().replica();
        if (replica != null) {
            replica.lose(cause);
        }
    }

    /// Fails all present and future requests that wait for a decision.
    @Override
    public void abort(BlockException cause) {
        ackPolicy.abort(cause);
    }

    /// Returns the tracker of out-of-sync ranges.
    OutOfSyncTracker outOfSync() {
        return outOfSync;
    }

    /// Copies the ranges in which a local write failed to the peer, since the disks may differ there.
    /// Without a peer it does nothing: the next resync covers them.
    ///
    /// @throws BlockException if a local read or the peer failed; the disks still differ
    public void reconcile() throws BlockException {
        AttachedPeer replica = ackPolicy.policy().replica();
        if (replica != null) {
            resyncIo(replica).reconcile();
        }
    }

    /// Compares the disks from an offset on, for about a second.
    ///
    /// @param repair whether to copy differing ranges to the peer
    public Side.Verified verify(long offset, boolean repair) throws BlockException {
        AttachedPeer replica = ackPolicy.policy().replica();
        if (replica == null || !replica.inSync || offset < 0) {
            throw new BlockException(Kind.INVALID, "cannot compare the disks: this needs a running pair");
        }
        return new Verification(resyncIo(replica), repair).run(offset, size());
    }

    /// Returns the access to the local disk and a peer that resync and verification use.
    ResyncIo resyncIo(AttachedPeer replica) {
        return new ResyncIo(local, outOfSync, replica, listener);
    }

    private ReplicatedRequest flushBoth(@Nullable AttachedPeer replica) {
        boolean coversPeer = replica != null && replica.hasRecentWrites;
        ClusterBitmap covered = outOfSync.beginFlush();
        ReplicatedRequest attempt = new ReplicatedRequest(replica).runTogether(Gate::startFlush, local::flush);
        outOfSync.endFlush(covered, coversPeer && attempt.onBoth());
        reportPeer(attempt, Operation.FLUSH, 0, 0);
        return attempt;
    }

    private void writeLocal(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        if (flags.isEmpty() && local.writeNow(offset, source)) {
            return;
        }
        local.write(offset, source, flags);
    }

    private void checkFastZero(long offset, long length) throws BlockException {
        AttachedPeer replica = ackPolicy.policy().replica();
        boolean fast = local.capabilities().zero() == Support.NATIVE
                && (replica == null || replica.gate.capabilities().zero() == Support.NATIVE);
        if (!fast) {
            throw BlockException.at(
                    Kind.UNSUPPORTED, this, "zero", offset, length, "one of the two disks cannot zero quickly");
        }
    }

    /// Tracks a finished request as out of sync until the next flush, and returns when it may be acknowledged. A peer
    /// that failed it is failed first, so that no flush can succeed there and clear the range.
    private void finishWrite(ReplicatedRequest attempt, long offset, long length) throws BlockException {
        reportPeer(attempt, Operation.WRITE, offset, length);
        if (!attempt.refused()) {
            outOfSync.add(offset, length);
            if (attempt.localFailure != null && attempt.replica != null) {
                OutOfSyncTracker.add(outOfSync.differing, offset, length);
            }
        }
        acknowledge(attempt, Operation.WRITE, offset, length);
    }

    /// Throws a local failure, or waits until the request may be acknowledged.
    private void acknowledge(ReplicatedRequest attempt, Operation operation, long offset, long length)
            throws BlockException {
        BlockException local = attempt.localFailure;
        if (local != null) {
            if (!attempt.refused()) {
                listener.localFailed(new Failure(operation, offset, length, local));
            }
            throw local;
        }
        if (!attempt.onPeer()) {
            ackPolicy.awaitAcknowledgement(attempt.replica);
        }
    }

    private void reportPeer(ReplicatedRequest attempt, Operation operation, long offset, long length) {
        if (attempt.replica != null && attempt.peerFailure != null) {
            attempt.replica.lose(new Failure(operation, offset, length, attempt.peerFailure), listener);
        }
    }
}
