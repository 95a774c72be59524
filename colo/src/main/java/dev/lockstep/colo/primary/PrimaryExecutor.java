package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.QuorumEvent;
import dev.lockstep.colo.GuestGate;
import dev.lockstep.colo.PairNodes;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.machine.Acknowledgement;
import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Event.FailureSource;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.State;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Consumer;
import java.util.function.LongSupplier;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Carries out a primary's actions on its [PairDevice] and on the guest's gate.
///
/// The actor calls [#installed] and [#carryOut]. Long actions run on virtual threads and end in events. An
/// event about the remote child is posted only while that child is attached, under the lock that detaches
/// it, so a session that has ended reports nothing.
///
/// @hidden
public final class PrimaryExecutor implements PairListener, AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");
    private static final Duration CONNECT_TIMEOUT = Duration.ofSeconds(5);
    private static final long WARN_INTERVAL_NANOS = 1_000_000_000L;

    /// The settings of a primary's data path.
    ///
    /// @param ioTimeout how long a request may stay unanswered before the peer counts as lost
    /// @param clearInterval a region of the write-intent bitmap is cleared after one to two such intervals without
    ///     a write. The next write to it then costs a sync
    /// @param resyncRate supplies the limit of a resync in bytes per second; 0 for none
    public record Settings(Duration ioTimeout, Duration clearInterval, LongSupplier resyncRate) {}

    private final PairNodes nodes;
    private final GuestGate guest;
    private final Supplier<Peer> peer;
    private final Settings settings;
    private final Consumer<Event> post;
    private final Consumer<QuorumEvent> reports;
    private final PairDevice pair;
    private final Periodic clearing;
    private final Pauses pauses = new Pauses();
    private final AtomicLong warnedNanos = new AtomicLong(System.nanoTime() - WARN_INTERVAL_NANOS);

    /// Guards: wanted, attached, copy.
    private final ReentrantLock lock = new ReentrantLock();

    /// The session whose remote child is attached or is to be.
    private @Nullable Nonce wanted;

    private @Nullable Attachment attached;
    private @Nullable ResyncTask copy;

    private volatile Mode mode = Mode.CHECKPOINT;

    /// The remote child of one session.
    private record Attachment(Nonce session, AttachedPeer replica) {
        Gate gate() {
            return replica.gate;
        }
    }

    /// Creates the executor of a primary that has no session yet.
    ///
    /// @param local the disk, from which reads are served
    /// @param guest the gate above the pair device, which only the state machine shuts
    /// @param peer supplies the secondary's addresses when a session begins
    /// @param reports receives failures from any thread, and must not block
    public PrimaryExecutor(
            PairNodes nodes,
            Gate local,
            OutOfSyncTracker outOfSync,
            GuestGate guest,
            Supplier<Peer> peer,
            Settings settings,
            Consumer<Event> post,
            Consumer<QuorumEvent> reports) {
        this.nodes = nodes;
        this.guest = guest;
        this.peer = peer;
        this.settings = settings;
        this.post = post;
        this.reports = reports;
        this.pair = new PairDevice(local, outOfSync, this);
        this.clearing = new Periodic("colo-clear-marks", settings.clearInterval(), this::clearIdleMarks);
    }

    /// The other modes clear marks at checkpoints, because `--keep-diverged` must find the writes that a failover
    /// to the checkpoint drops.
    private void clearIdleMarks() {
        try {
            if (mode == Mode.SYNC) {
                pair.clearIdleMarks();
            }
        } catch (BlockException e) {
            // The disk or the peer has reported the failure to the state machine.
            LOG.debug("cannot clear the write-intent bitmap: {}", reason(e));
        }
    }

    /// Returns the device that replicates the guest's writes.
    public PairDevice pair() {
        return pair;
    }

    /// Returns the progress of the resync, if one is running.
    public Optional<Status.SyncProgress> progress() {
        lock.lock();
        try {
            return Optional.ofNullable(copy).map(ResyncTask::progress);
        } finally {
            lock.unlock();
        }
    }

    /// Applies the present [Settings#resyncRate] to the resync, if one is running.
    public void applyResyncRate() {
        lock.lock();
        try {
            if (copy != null) {
                copy.limitRate(settings.resyncRate().getAsLong());
            }
        } finally {
            lock.unlock();
        }
    }

    /// Returns how long the last checkpoint held the guest.
    public Side.Pause lastPause() {
        return pauses.last();
    }

    /// Flushes both disks while it slows the guest, until little is left for the flush of a drain. The guest stays
    /// slowed until it is drained, or until [#unthrottle]. Failures are left to the state machine's own flush.
    public void flushAhead() {
        pair.writeThrottle.converge(() -> {
            PairDevice.FlushOutcome outcome = pair.flushNow();
            return outcome.localFailure() == null && outcome.peerFailure() == null;
        });
    }

    /// Ends the slowing of the guest that [#flushAhead] began.
    public void unthrottle() {
        pair.writeThrottle.lift();
    }

    /// Applies the acknowledgement rule of a state.
    public void installed(ReplicaState node) {
        pair.permit(Acknowledgement.of(node));
        mode = node.mode();
        pair.diskFailed = node.diskState() == DiskState.FAILED;
        if (node.state() == State.RUNNING) {
            pair.peerInSync();
        }
    }

    /// Carries out an action, and returns false if it is not a primary's.
    public boolean carryOut(Action action) {
        switch (action) {
            case Action.Flush(long ticket) -> inBackground(ticket, () -> endFlush(ticket, pair.flushNow()));
            case Action.Drain drain -> inBackground(drain.ticket(), () -> drain(drain.ticket()));
            case Action.Attach(long ticket, String _, Nonce session) -> {
                want(session);
                inBackground(ticket, () -> attach(ticket, session));
            }
            case Action.CopyBack(long ticket) -> inBackground(ticket, () -> copyBack(ticket));
            case Action.ShutGuest() -> shutGuest();
            case Action.OpenGuest() -> openGuest();
            case Action.FailRemote(var _, String reason) -> losePeer(reason).ifPresent(this::release);
            case Action.InvalidatePeer() -> pair.outOfSync().invalidate();
            case Action.StartCopy _ -> startCopy();
            default -> {
                return false;
            }
        }
        return true;
    }

    @Override
    public void peerFailed(Gate gate, Failure failure) {
        reports.accept(failure.of(PairNodes.REMOTE));
        lock.lock();
        try {
            if (attached != null && attached.gate() == gate) {
                post.accept(new Event.RemoteFailed(reason(failure.cause())));
            }
        } finally {
            lock.unlock();
        }
    }

    @Override
    public void localFailed(Failure failure) {
        long now = System.nanoTime();
        long before = warnedNanos.get();
        // At most once a second, because a guest retries thousands of times.
        if (now - before >= WARN_INTERVAL_NANOS && warnedNanos.compareAndSet(before, now)) {
            LOG.warn("the local disk failed a request of the guest: {}", reason(failure.cause()));
        }
        reports.accept(failure.of(PairNodes.LOCAL));
        reports.accept(new QuorumEvent.Failure(nodes.pair(), failure.offset(), failure.length()));
    }

    /// Fails the requests that wait for a decision, and detaches the remote child.
    @Override
    public void close() {
        String reason = "this node is no longer the primary";
        clearing.stop();
        pair.abort(new BlockException(Kind.GONE, reason));
        losePeer(reason).ifPresent(remote -> {
            nodes.unlink(remote);
            nodes.detach(remote);
        });
    }

    private void release(Gate remote) {
        nodes.unlink(remote);
        Thread.ofVirtual().name("colo-release").start(() -> nodes.detach(remote));
    }

    private interface Work {
        void run() throws BlockException;
    }

    /// Runs work that posts its own outcome, and posts a failure if it throws.
    private void inBackground(long ticket, Work work) {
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
        PairDevice.FlushOutcome outcome = pair.flushNow();
        pauses.flushed();
        endFlush(ticket, outcome);
    }

    private void copyBack(long ticket) throws BlockException {
        Attachment source;
        lock.lock();
        try {
            source = attached;
        } finally {
            lock.unlock();
        }
        // Without an attachment the session has ended, and nothing waits for the ticket.
        if (source != null) {
            LOG.info(
                    "this disk may lack acknowledged writes after a crash; copying up to {} bytes back from the secondary",
                    pair.outOfSync().bytes());
            pair.resyncIo(source.replica()).copyBack();
            endFlush(ticket, pair.flushNow());
        }
    }

    private void endFlush(long ticket, PairDevice.FlushOutcome outcome) {
        if (outcome.peerFailure() != null) {
            post.accept(new Event.Failed(ticket, FailureSource.REMOTE, reason(outcome.peerFailure())));
        } else if (outcome.localFailure() != null) {
            post.accept(new Event.Failed(ticket, FailureSource.LOCAL, reason(outcome.localFailure())));
        } else {
            post.accept(new Event.Done(ticket));
        }
    }

    private void want(Nonce session) {
        lock.lock();
        try {
            wanted = session;
        } finally {
            lock.unlock();
        }
    }

    private void attach(long ticket, Nonce session) {
        try {
            RemoteOptions options =
                    peer.get().options(session.toString()).withDeadlines(CONNECT_TIMEOUT, settings.ioTimeout());
            attach(session, RemoteDevice.open(options, cause -> connectionLost(session, cause)));
            endFlush(ticket, pair.flushNow());
        } catch (BlockException e) {
            post.accept(new Event.Failed(ticket, FailureSource.REMOTE, reason(e)));
        }
    }

    private void attach(Nonce session, RemoteDevice device) throws BlockException {
        lock.lock();
        try {
            if (session.equals(wanted) && device.failure() == null && device.size() >= pair.size()) {
                attached = new Attachment(session, pair.attach(nodes.attach(device), false));
                return;
            }
        } finally {
            lock.unlock();
        }
        device.close();
        throw new BlockException(
                Kind.GONE,
                device.size() >= pair.size()
                        ? "the session ended before the secondary's disk was attached"
                        : "%s has %d bytes, and this disk has %d"
                                .formatted(device.description(), device.size(), pair.size()));
    }

    private void connectionLost(Nonce session, BlockException cause) {
        lock.lock();
        try {
            if (attached != null && attached.session().equals(session)) {
                pair.losePeer(cause);
                post.accept(new Event.RemoteFailed(reason(cause)));
            }
        } finally {
            lock.unlock();
        }
    }

    /// Fails the edge to the peer, and returns it if there was one.
    private Optional<Gate> losePeer(String reason) {
        lock.lock();
        try {
            wanted = null;
            Optional<Gate> gone = Optional.ofNullable(attached).map(Attachment::gate);
            attached = null;
            if (copy != null) {
                copy.cancel(reason);
                copy = null;
            }
            pair.losePeer(new BlockException(Kind.GONE, reason));
            pair.detach();
            return gone;
        } finally {
            lock.unlock();
        }
    }

    private void startCopy() {
        lock.lock();
        try {
            if (attached != null) {
                ResyncTask sync = new ResyncTask(pair, attached.replica());
                copy = sync;
                applyResyncRate();
                Nonce session = attached.session();
                Thread.ofVirtual().name("colo-copy").start(() -> runCopy(sync, session));
            }
        } finally {
            lock.unlock();
        }
    }

    private void runCopy(ResyncTask sync, Nonce session) {
        Event end;
        try {
            sync.run();
            end = new Event.Copied(session);
        } catch (BlockException | RuntimeException | Error e) {
            end = new Event.RemoteFailed("the resync was interrupted: " + reason(e));
        }
        lock.lock();
        try {
            if (copy == sync) {
                copy = null;
                post.accept(end);
            }
        } finally {
            lock.unlock();
        }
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

    private static String reason(Throwable e) {
        return Objects.requireNonNullElse(e.getMessage(), e.toString());
    }
}
