package dev.lockstep.colo.primary;

import static dev.lockstep.colo.primary.PeerSessions.reason;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.checksum.ChecksumFile;
import dev.lockstep.block.filter.throttle.ThrottleGroup;
import dev.lockstep.block.quorum.QuorumEvent;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.disk.GuestGate;
import dev.lockstep.colo.disk.PairNodes;
import dev.lockstep.colo.integrity.BlockRecovery;
import dev.lockstep.colo.link.MemberAddresses;
import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Event.FailureSource;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.replication.PairDevice;
import dev.lockstep.colo.replication.ReplicatedRequest;
import dev.lockstep.colo.resync.ResyncIo;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.colo.tracking.LocalDisk;
import dev.lockstep.colo.tracking.PairListener;
import dev.lockstep.colo.tracking.Tracking;
import dev.lockstep.runtime.Loop;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.BitSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Consumer;
import java.util.function.LongSupplier;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Carries out a primary's actions on its [PairDevice] and on the guest's gate.
///
/// The actor calls [#installed] and [#carryOut]. Long actions run on virtual threads and end in events.
public final class PrimaryExecutor implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");
    private static final long WARN_INTERVAL_NANOS = 1_000_000_000L;

    /// The settings of a primary's data path.
    ///
    /// @param ioTimeout how long a request may stay unanswered before the peer counts as lost
    /// @param clearInterval a region of the write-intent bitmap is cleared after about one to two such intervals
    ///     without a write. The next write to it then costs a sync. Members sweep twice in an interval
    /// @param resyncRate supplies the limit of all resyncs together in bytes per second; 0 for none
    /// @param rebuildLimit a further limit for the data that resyncs send; null for none
    public record Settings(
            Duration ioTimeout,
            Duration clearInterval,
            LongSupplier resyncRate,
            @Nullable ThrottleGroup rebuildLimit,
            BackfillRate backfillRate) {}

    private final PairNodes nodes;
    private final GuestGate guest;
    private final Consumer<Event> post;
    private final Consumer<QuorumEvent> reports;
    private final PairDevice pair;
    private final PeerSessions sessions;
    private final Verifier verifier;
    private final Loop clearing;
    private final Loop backfill;
    private final Pauses pauses = new Pauses();
    private final AtomicLong warnedNanos = new AtomicLong(System.nanoTime() - WARN_INTERVAL_NANOS);

    private volatile Mode mode = Mode.CHECKPOINT;

    /// Creates the executor of a primary that has no session yet.
    ///
    /// @param guest the gate above the pair device, which only the state machine shuts
    /// @param peers returns a member's addresses when a session begins
    /// @param reports receives failures from any thread, and must not block
    public PrimaryExecutor(
            PairNodes nodes,
            LocalDisk disk,
            GuestGate guest,
            MemberAddresses peers,
            Settings settings,
            Consumer<Event> post,
            Consumer<QuorumEvent> reports) {
        this.nodes = nodes;
        this.guest = guest;
        this.post = post;
        this.reports = reports;
        pair = new PairDevice(disk, new Failures());
        watchWrites();
        sessions = new PeerSessions(pair, nodes, peers, settings, post);
        verifier = new Verifier(pair, nodes.pair(), sessions::openScrub, reports);
        disk.snapshots().ifPresent(it -> verifier.includeSnapshots(new JournalledVerification(pair, it, peers)));
        backfill = Loop.startAfter(
                ChecksumBackfill.POLL_INTERVAL,
                "colo-checksums",
                LOG,
                new ChecksumBackfill(pair, verifier, nodes.pair(), settings.backfillRate())::step);
        clearing = Loop.startAfter(clearPause(settings), "colo-clear-marks", LOG, () -> {
            clearIdleMarks();
            return clearPause(settings);
        });
    }

    private Duration clearPause(Settings settings) {
        return tracking().clearPause(settings.clearInterval());
    }

    private Tracking tracking() {
        return pair.outOfSync().tracking();
    }

    private void clearIdleMarks() {
        try {
            tracking().clearIdleMarks(pair, mode, post);
        } catch (BlockException e) {
            // The disk or the peer has reported the failure to the state machine.
            LOG.debug("cannot clear the write-intent bitmap: {}", reason(e));
        }
    }

    /// Returns the device that replicates the guest's writes.
    public PairDevice pair() {
        return pair;
    }

    /// Returns the progress of all running resyncs together, if there is one.
    public Optional<Status.SyncProgress> progress() {
        return sessions.progress();
    }

    /// Returns the progress of a session's resync, if one is running.
    public Optional<Status.SyncProgress> progress(Nonce session) {
        return sessions.progress(session);
    }

    /// Applies the present [Settings#resyncRate] to the resyncs that are running.
    public void applyResyncRate() {
        sessions.applyResyncRate();
    }

    /// Compares the in-sync copies from an offset on, for about a second. See [Side#verify].
    public VerifyStep verify(VerifyRequest request) throws BlockException {
        return verifier.verify(request);
    }

    /// Runs a step of a scrub.
    VerifyStep compare(VerifyRequest request) throws BlockException {
        return verifier.compare(request);
    }

    int memberCount() {
        return verifier.memberCount();
    }

    /// Returns the result of this primary's last requested verification of the whole disk, or a later difference.
    public Optional<VerifyResult> lastVerification() {
        return verifier.last();
    }

    /// Rewrites those bad blocks of the local disk in a range that another member has.
    public void repair(long offset, int length) throws BlockException {
        for (long at = offset; at < offset + length; at += ChecksumFile.BLOCK_BYTES) {
            boolean _ = BadBlock.tryRead(pair.localCopy::read, at, ByteBuffer.allocate(1));
        }
    }

    /// Rewrites whole blocks on a member, if it is in sync.
    public void resend(String member, long offset, int length) throws BlockException {
        try (var _ = pair.outOfSync().ranges.shared(offset, length)) {
            for (AttachedPeer peer : pair.peersInSync()) {
                if (peer.member.equals(member)) {
                    new BlockRecovery(pair.localCopy, peer).resend(offset, length);
                }
            }
        }
    }

    /// Returns how long the last checkpoint held the guest.
    public Side.Pause lastPause() {
        return pauses.last();
    }

    /// Flushes all disks while it slows the guest, until little is left for the flush of a drain. The guest stays
    /// slowed until it is drained, or until [#unthrottle]. Failures are left to the state machine's own flush.
    public void flushAhead() {
        pair.writeThrottle.converge(() -> pair.flush(pair.peers()).succeeded());
    }

    /// Ends the slowing of the guest that [#flushAhead] began.
    public void unthrottle() {
        pair.writeThrottle.lift();
    }

    /// Applies the acknowledgement rule of a state.
    public void installed(ReplicaState node) {
        pair.permit(node.acknowledgement());
        mode = node.mode();
        pair.fullDisks.minimum = node.membership().map(Membership::minimum).orElse(0);
        pair.diskFailed = node.diskState() == DiskState.FAILED;
        pair.writesPeerFirst = node.mode() != Mode.SYNC
                && node.state() == State.RUNNING
                && pair.localCopy.checksums().isPresent();
        verifier.setMembership(node.membership());
        for (AttachedPeer peer : pair.peers()) {
            sessions.rename(peer, node.sessions().getOrDefault(peer.session, peer.member));
            pair.setInSync(peer, node.isInSync(peer.session));
            peer.repairSource = node.mayRepairFrom(peer.session);
        }
        pair.localCopy.comparison.update(
                node.awaitsComparison(),
                node.membership().filter(this::lacksMember).isPresent());
    }

    private boolean lacksMember(Membership record) {
        return pair.peers().stream()
                                .filter(it -> (it.repairSource || it.wasOutdated)
                                        && record.inSync().contains(it.member))
                                .count()
                        + 1
                < record.inSync().size();
    }

    /// Carries out an action, and returns false if it is not a primary's.
    public boolean carryOut(Action action) {
        switch (action) {
            case Action.Flush(long ticket) -> inBackground(ticket, () -> flushAttached(ticket));
            case Action.FlushMembers(long ticket, Set<Nonce> members) ->
                inBackground(ticket, () -> flushMembers(ticket, members));
            case Action.SweepMarks(long ticket) -> inBackground(ticket, () -> sweep(ticket));
            case Action.Drain drain -> inBackground(drain.ticket(), () -> drain(drain.ticket()));
            case Action.Quiesce(long ticket) -> inBackground(ticket, () -> quiesce(ticket));
            case Action.Attach(long ticket, String member, Nonce session) -> {
                sessions.expect(session, member);
                inBackground(ticket, () -> attach(ticket, member, session));
            }
            case Action.CopyBack(long ticket) -> inBackground(ticket, () -> copyBack(ticket));
            case Action.WatchWrites() -> watchWrites();
            case Action.ShutGuest() -> shutGuest();
            case Action.OpenGuest() -> openGuest();
            case Action.FailRemote(Optional<Nonce> session, String reason) -> sessions.end(session, reason);
            case Action.InvalidatePeer() -> tracking().invalidate();
            case Action.StartCopy(Nonce session, Optional<BitSet> peerRegions, boolean incomplete) ->
                sessions.startResync(session, peerRegions, incomplete || pair.localCopy.comparison.isRunning());
            default -> {
                return false;
            }
        }
        return true;
    }

    /// Passes the device's failures on to the monitor and the state machine.
    private final class Failures implements PairListener {
        @Override
        public void peerFailed(AttachedPeer peer, Failure failure) {
            reports.accept(failure.of(PairNodes.remoteName(peer.member)));
            sessions.lost(peer.session, failure.cause());
        }

        @Override
        public void localFull(Failure failure) {
            post.accept(new Event.DiskFailed(reason(failure.cause()), false));
        }

        @Override
        public void rejected(Failure failure) {
            if (mayWarn()) {
                LOG.warn("{}", reason(failure.cause()));
            }
            reports.accept(new QuorumEvent.Failure(nodes.pair(), failure.offset(), failure.length()));
        }

        /// Permits one warning a second, because a guest retries thousands of times.
        private boolean mayWarn() {
            long now = System.nanoTime();
            long before = warnedNanos.get();
            return now - before >= WARN_INTERVAL_NANOS && warnedNanos.compareAndSet(before, now);
        }

        @Override
        public void localFailed(Failure failure) {
            boolean answered = failure.operation() == QuorumEvent.Operation.READ;
            if (mayWarn()) {
                LOG.warn(
                        answered
                                ? "the local disk failed a read; rewriting the range from another member: {}"
                                : "the local disk failed a request of the guest: {}",
                        reason(failure.cause()));
            }
            reports.accept(failure.of(PairNodes.LOCAL));
            if (!answered) {
                reports.accept(new QuorumEvent.Failure(nodes.pair(), failure.offset(), failure.length()));
            }
        }
    }

    /// Fails the requests that wait for a decision, and detaches the peers.
    @Override
    public void close() {
        String reason = "this node is no longer the primary";
        clearing.stop();
        backfill.stop();
        verifier.stop();
        pair.abort(new BlockException(Kind.GONE, reason));
        sessions.close(reason);
        pair.localCopy.comparison.update(false, false);
    }

    /// Runs work that posts its own outcome, and posts a failure if it throws.
    private void inBackground(long ticket, IoAction<BlockException> work) {
        Thread.ofVirtual().name("colo-action-" + ticket).start(() -> {
            try {
                work.run();
            } catch (BlockException e) {
                post.accept(new Event.Failed(ticket, FailureSource.LOCAL, reason(e)));
            } catch (RuntimeException | Error e) {
                LOG.error("internal error in action {}", ticket, e);
                post.accept(new Event.Failed(ticket, FailureSource.LOCAL, e.toString()));
            }
        });
    }

    private void drain(long ticket) throws BlockException {
        if (!guest.gate().awaitQuiet()) {
            post.accept(new Event.Failed(ticket, FailureSource.LOCAL, "the guest was resumed before it was drained"));
            return;
        }
        pauses.quiet();
        pair.reconcile();
        ReplicatedRequest flush = pair.flush(pair.peers());
        pauses.flushed();
        endFlush(ticket, flush, tracking().rules().flushNeedsPeers());
    }

    private void quiesce(long ticket) throws BlockException {
        if (!guest.gate().awaitQuiet()) {
            throw new BlockException(Kind.GONE, "the guest was resumed before it was drained");
        }
        pair.reconcile();
        post.accept(new Event.Done(ticket));
    }

    private void flushAttached(long ticket) {
        endFlush(ticket, pair.flush(pair.peers()), tracking().rules().flushNeedsPeers());
    }

    private void flushMembers(long ticket, Set<Nonce> members) {
        pair.awaitWritesInFlight();
        List<AttachedPeer> peers = pair.peers().stream()
                .filter(peer -> members.contains(peer.session))
                .toList();
        if (peers.size() < members.size()) {
            post.accept(new Event.Failed(ticket, FailureSource.REMOTE, "the session of a member has ended"));
        } else {
            endFlush(ticket, pair.flush(peers), true);
        }
    }

    private void sweep(long ticket) throws BlockException {
        pair.outOfSync().sweep();
        post.accept(new Event.Done(ticket));
    }

    private void copyBack(long ticket) throws BlockException {
        // Without a peer the session has ended, and nothing waits for the ticket.
        for (AttachedPeer source : pair.peers()) {
            LOG.info(
                    "this disk may lack acknowledged writes after a crash; copying up to {} bytes back from the secondary",
                    pair.outOfSync().bytes());
            new ResyncIo(pair, source).copyBack();
            flushAttached(ticket);
        }
    }

    /// @param needsPeers whether the failure of a peer fails the action. It is reported as such in any case
    private void endFlush(long ticket, ReplicatedRequest flush, boolean needsPeers) {
        if (needsPeers && flush.peerFailure != null) {
            post.accept(new Event.Failed(ticket, FailureSource.REMOTE, reason(flush.peerFailure)));
        } else if (flush.localFailure != null) {
            post.accept(new Event.Failed(ticket, FailureSource.LOCAL, reason(flush.localFailure)));
        } else {
            post.accept(new Event.Done(ticket));
        }
    }

    private void attach(long ticket, String member, Nonce session) {
        try {
            endFlush(ticket, pair.flush(List.of(sessions.attach(session, member))), true);
        } catch (BlockException e) {
            post.accept(new Event.Failed(ticket, FailureSource.REMOTE, reason(e)));
        }
    }

    private void watchWrites() {
        pair.writeWatch.arm(() -> post.accept(new Event.Written()));
    }

    private void shutGuest() {
        if (guest.hold()) {
            pauses.begin();
            unthrottle();
        }
    }

    private void openGuest() {
        if (guest.release()) {
            pauses.end().ifPresent(pause -> LOG.info("{}", pause));
        }
    }
}
