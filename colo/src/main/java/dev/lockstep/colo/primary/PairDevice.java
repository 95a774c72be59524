package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.Extent;
import dev.lockstep.block.InlineWaits;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.machine.Acknowledgement;
import dev.lockstep.colo.primary.Decisions.Policy;
import dev.lockstep.colo.primary.PairListener.Failure;
import dev.lockstep.colo.primary.PairListener.Operation;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// A local disk and its replica on a peer, as one device.
///
/// **Policy.** Reads come from the local disk. A write, zero, discard or flush is acknowledged once
/// the local disk and the peer have done it, or the local disk has done it and the runtime has
/// permitted that ([Acknowledgement#LOCAL_ONLY]), which it does only after it has stored that the
/// peer is stale. A failure of the local disk is the guest's to hear. A failure of the peer is
/// never the guest's: the edge is failed, the runtime is told, and the request waits for its
/// decision.
///
/// **Order.** Requests that change overlapping bytes run one after the other, each on both
/// children, because two children may otherwise apply them in opposite order and differ for ever. A
/// request holds its range only until both children are done, never while it waits for a decision.
///
/// **Discard** is done as a zero that may unmap, since what a discard leaves behind differs by
/// device and the two disks must not.
///
/// **The peer comes and goes.** A request looks once, while it holds its range, whether there is a
/// peer. So a copy of a range made under its lock after [#attach] misses nothing.
///
/// @hidden
public final class PairDevice implements BlockDevice, Abortable {
    /// The longest write that is awaited on an event loop: copying it costs nothing to speak of.
    private static final int ALONE_BYTES_MAX = 16 << 10;

    private final Gate local;
    private final PairListener listener;
    private final RangeLock ranges;
    private final Lacking lacking;
    private final InlineWaits waits = new InlineWaits();
    private final Decisions decisions = new Decisions();
    private final Twins twins;

    /// What copies to the peer leave to the guest.
    final CopyShare share = new CopyShare();

    /// A pair without a peer yet, whose requests are acknowledged once they are on the local disk.
    public PairDevice(Gate local, Lacking lacking, PairListener listener) {
        this.local = local;
        this.listener = listener;
        this.lacking = lacking;
        this.ranges = lacking.ranges;
        this.twins = new Twins(local, lacking, decisions, listener);
    }

    @Override
    public String description() {
        return "pair on " + local.description();
    }

    @Override
    public long size() {
        return local.size();
    }

    /// Zeroing and discarding are as good as the local disk's zero: both children's gates stand in
    /// for what the device behind them lacks.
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
        share.guestAsks();
        local.read(offset, target);
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        share.guestAsks();
        return local.readNow(offset, target);
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        return local.extents(offset, length);
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        share.guestAsks();
        decisions.awaitNoHold();
        int length = source.remaining();
        Attempt attempt;
        waits.begins();
        try (var _ = ranges.exclusive(offset, length)) {
            lacking.begin(offset, length);
            attempt = new Attempt(decisions.policy().replica())
                    .runTogether(
                            peer -> peer.startWrite(offset, source.duplicate(), flags),
                            () -> writeLocal(offset, source, flags));
            remember(attempt, offset, length);
        } finally {
            waits.ends();
        }
        settle(attempt, Operation.WRITE, offset, length);
    }

    /// Inline while there is no peer to wait for, or a short write comes alone.
    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        share.guestAsks();
        Policy now = decisions.policy();
        if (now.replica() != null && now.needed() == Acknowledgement.BOTH) {
            if (writeAlone(now.replica(), offset, source) && decisions.policy().equals(now)) {
                source.position(source.limit());
                return true;
            }
            waits.handsOver();
            return false;
        }
        if (now.replica() != null || now.needed() != Acknowledgement.LOCAL_ONLY) {
            return false;
        }
        int length = source.remaining();
        RangeLock.Hold range = ranges.tryExclusive(offset, length);
        if (range == null) {
            return false;
        }
        try (range) {
            if (!decisions.policy().equals(now)
                    || !lacking.beginNow(offset, length)
                    || !local.writeNow(offset, source)) {
                return false;
            }
            lacking.add(offset, length);
            return true;
        }
    }

    /// Writes to both on an event loop. What is not done in a moment is left to [#write], which
    /// does it again: its range is held until this has ended on the peer.
    private boolean writeAlone(AttachedPeer replica, long offset, ByteBuffer source) throws BlockException {
        int length = source.remaining();
        if (length > ALONE_BYTES_MAX
                || Thread.currentThread().isVirtual()
                || !waits.mayWait() // Asked first: it is to notice that others are under way.
                || replica.gate.inFlight() > 0) {
            return false;
        }
        RangeLock.Hold range = ranges.tryExclusive(offset, length);
        if (range == null) {
            return false;
        }
        boolean onLocal = false;
        try {
            onLocal = lacking.beginNow(offset, length) && local.writeNow(offset, source.duplicate());
        } finally {
            if (!onLocal) {
                range.close();
            }
        }
        return onLocal && sendAlone(replica, range, offset, copyOf(source.duplicate()));
    }

    private static ByteBuffer copyOf(ByteBuffer bytes) {
        return ByteBuffer.allocate(bytes.remaining()).put(bytes).flip();
    }

    private boolean sendAlone(AttachedPeer replica, RangeLock.Hold range, long offset, ByteBuffer sent) {
        int length = sent.remaining();
        Attempt attempt = new Attempt(replica);
        if (attempt.succeedsSoon(peer -> peer.startWrite(offset, sent, WriteFlag.NONE))) {
            lacking.add(offset, length);
            range.close();
            waits.inTime();
            return true;
        }
        waits.late();
        Thread.startVirtualThread(() -> {
            try (range) {
                attempt.awaitPeer();
                remember(attempt, offset, length);
            }
        });
        return false;
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        if (flags.contains(WriteFlag.FAST)) {
            checkFastZero(offset, length);
        }
        decisions.awaitNoHold();
        Attempt attempt;
        try (var _ = ranges.exclusive(offset, length)) {
            lacking.begin(offset, length);
            Attempt.BeginOnPeer onPeer =
                    peer -> peer.startZero(offset, length, WriteFlag.without(flags, WriteFlag.FAST));
            Attempt.OnLocal onLocal = () -> local.zero(offset, length, flags);
            attempt = new Attempt(decisions.policy().replica());
            if (flags.contains(WriteFlag.FAST)) {
                attempt.runInTurn(onLocal, onPeer);
            } else {
                attempt.runTogether(onPeer, onLocal);
            }
            remember(attempt, offset, length);
        }
        settle(attempt, Operation.WRITE, offset, length);
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        zero(offset, length, WriteFlag.UNMAP);
    }

    @Override
    public void flush() throws BlockException {
        decisions.awaitNoHold();
        Attempt attempt = flushBoth();
        settle(attempt, Operation.FLUSH, 0, 0);
    }

    /// Flushes for the runtime, which makes the decisions and so waits for none. A failure of the
    /// peer is reported as ever.
    ///
    /// @return what failed; a missing peer does not
    public FlushOutcome flushNow() {
        Attempt attempt = flushBoth();
        return new FlushOutcome(attempt.localFailure, attempt.peerFailure);
    }

    /// How a flush of both sides ended: each failure or null.
    public record FlushOutcome(
            @Nullable BlockException localFailure, @Nullable BlockException peerFailure) {}

    /// Does nothing: the children belong to whoever opened them.
    @Override
    public void close() {}

    /// Lets every write take effect on `peer` too from now on. It may be longer.
    ///
    /// @param whole whether the peer holds the same bytes already; otherwise [#copied] says when it
    ///     does
    public void attach(Gate peer, boolean whole) {
        if (peer.size() < size()) {
            throw new IllegalArgumentException(
                    "%s has %d bytes, %s has %d".formatted(description(), size(), peer.description(), peer.size()));
        }
        if (whole) {
            lacking.peerHolds(true);
        }
        decisions.peer(new AttachedPeer(peer, whole));
    }

    /// Begins a copy to the peer that is attached.
    ///
    /// @param onlyLacking whether it holds all but what [#lacking] says
    /// @return the clusters to be copied; null for all of them
    @Nullable
    ClusterBitmap beginCopy(boolean onlyLacking) {
        lacking.peerHolds(onlyLacking);
        // Wait for the writes that began before the peer was attached. Later ones reach both disks.
        ranges.exclusive(0, size()).close();
        return onlyLacking ? lacking.all() : null;
    }

    /// Says that the whole disk has been copied to the peer that is attached.
    public void copied() {
        AttachedPeer replica = decisions.policy().replica();
        if (replica != null) {
            replica.whole = true;
            lacking.peerHolds(true);
        }
    }

    /// Leaves the peer alone from now on. Nobody closes it before its gate is quiet.
    public void detach() {
        decisions.peer(null);
    }

    /// Decides what requests need from now on, those that wait for a decision included.
    public void permit(Acknowledgement needed) {
        decisions.need(needed);
    }

    /// Limits how long a request waits for a decision before it fails.
    public void limitHold(long nanos) {
        decisions.timeoutNanos = nanos;
    }

    /// Gives the attached peer up, as a request does that fails on it. The listener is not told.
    public void losePeer(BlockException cause) {
        AttachedPeer replica = decisions.policy().replica();
        if (replica != null) {
            replica.lose(cause);
        }
    }

    /// Fails the requests that wait for a decision, and those that come to: nobody will make one.
    @Override
    public void abort(BlockException cause) {
        decisions.abort(cause);
    }

    /// What the peer may lack.
    Lacking lacking() {
        return lacking;
    }

    /// Makes the peer hold what the local disk does wherever a failure of that may have left them
    /// different. Without a peer there is nothing to do: the next one is given a copy.
    ///
    /// @throws BlockException if a place could not be read, or the peer failed; they still differ
    public void reconcile() throws BlockException {
        twins.reconcile();
    }

    /// Compares both disks from an offset on, for about a second.
    ///
    /// @param repair whether the peer is given what the local disk holds where they differ
    public Side.Verified verify(long offset, boolean repair) throws BlockException {
        AttachedPeer replica = decisions.policy().replica();
        if (replica == null || !replica.whole || offset < 0) {
            throw new BlockException(Kind.INVALID, "only a running pair has two disks that can be compared");
        }
        return new Verification(twins, repair).run(offset, size());
    }

    /// The two disks past the guest.
    Twins twins() {
        return twins;
    }

    private Attempt flushBoth() {
        AttachedPeer replica = decisions.policy().replica();
        // A copy that ends meanwhile may have written what the peer's flush did not cover.
        boolean whole = replica != null && replica.whole;
        ClusterBitmap covered = lacking.beginFlush();
        Attempt attempt = new Attempt(replica).runTogether(Gate::startFlush, local::flush);
        lacking.endFlush(covered, whole && attempt.onBoth());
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
        AttachedPeer replica = decisions.policy().replica();
        boolean fast = local.capabilities().zero() == Support.NATIVE
                && (replica == null || replica.gate.capabilities().zero() == Support.NATIVE);
        if (!fast) {
            throw BlockException.at(
                    Kind.UNSUPPORTED, this, "zero", offset, length, "it is not faster than a write on both sides");
        }
    }

    /// Notes a request that both children are done with. A peer that failed it is given up first: a
    /// flush that covers the request must fail there too, or it would be forgotten.
    private void remember(Attempt attempt, long offset, long length) {
        reportPeer(attempt, Operation.WRITE, offset, length);
        if (attempt.refused()) {
            return;
        }
        lacking.add(offset, length);
        if (attempt.localFailure != null && attempt.replica != null) {
            Lacking.add(lacking.differing, offset, length);
        }
    }

    /// Throws what the guest must hear, and returns when the request may be acknowledged.
    private void settle(Attempt attempt, Operation operation, long offset, long length) throws BlockException {
        BlockException local = attempt.localFailure;
        if (local != null) {
            if (!attempt.refused()) {
                listener.localFailed(new Failure(operation, offset, length, local));
            }
            throw local;
        }
        if (!attempt.onPeer()) {
            decisions.awaitAcknowledgement(attempt.replica);
        }
    }

    private void reportPeer(Attempt attempt, Operation operation, long offset, long length) {
        if (attempt.replica != null && attempt.peerFailure != null) {
            attempt.replica.lose(new Failure(operation, offset, length, attempt.peerFailure), listener);
        }
    }
}
