package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.QuorumEvent;
import dev.lockstep.colo.PairNodes;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.machine.Acknowledgement;
import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Event.Culprit;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Node;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.State;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Consumer;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The executor of a side that leads: carries out what the machine of a primary decides, over a pair
/// device that it owns and the gate of the guest. A secondary that was promoted uses the same one
/// for its disk.
///
/// [#installed] and [#carryOut] are called by the actor, in its order. What takes long runs on a
/// virtual thread and ends in an event. Whatever ends late, of a session that is over by then, says
/// nothing: an event is posted only while its attachment is the present one, under the lock that
/// takes it down.
public final class Leader implements PairListener, AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    /// Why a pair does not change sides by itself.
    public static final String SETTLED_BY_OPERATORS =
            "only sides started with `lockstep colo node` change places by themselves; stop this one"
                    + " and then fail over to the other";

    /// Why its disks do not grow in use.
    public static final String GROWN_BY_OPERATORS =
            "only sides started with `lockstep colo node` grow in use; stop both and use `lockstep img resize` on each";

    /// Every request but a copy's is far shorter.
    private static final Duration CONNECT_PATIENCE = Duration.ofSeconds(5);

    private static final long WARN_INTERVAL_NANOS = 1_000_000_000L;

    private final AtomicLong warnedNanos = new AtomicLong(System.nanoTime() - WARN_INTERVAL_NANOS);
    private final PairNodes nodes;
    private final Consumer<Event> post;
    private final Consumer<QuorumEvent> reports;
    private final Duration ioTimeout;
    private final PairDevice pair;
    private final Gate guest;
    private final Pauses pauses = new Pauses();
    private final Resync resync = new Resync(this);

    /// Guards: peer, link, wanted, attached, copy.
    private final ReentrantLock lock = new ReentrantLock();

    private @Nullable Peer peer;
    private @Nullable PeerLink link;
    /// The session that is to be attached or is, until the machine says otherwise.
    private @Nullable Nonce wanted;

    private @Nullable Attachment attached;
    private @Nullable InitialSync copy;

    /// Only the actor's thread uses them.
    private @Nullable Heartbeat heartbeat;

    private boolean guestShut;

    /// The remote child of one session.
    private record Attachment(Nonce session, Gate gate) {}

    /// A leader without a peer yet.
    ///
    /// @param nodes gets the peer's disk while there is one
    /// @param local the disk; reads come from it
    /// @param lacking what a secondary may lack of it
    /// @param guestOf makes the gate of the guest to the pair device, inside the pair's node.
    ///     Checkpoints alone shut it
    /// @param peer where the secondary is; null for a promoted side, which has none yet
    /// @param ioTimeout how long a request may stay unanswered before the peer counts as lost
    /// @param post hands an event to the actor
    /// @param reports hears, from any thread, what failed; it does not block
    public Leader(
            PairNodes nodes,
            Gate local,
            Lacking lacking,
            Function<PairDevice, Gate> guestOf,
            @Nullable Peer peer,
            Duration ioTimeout,
            Consumer<Event> post,
            Consumer<QuorumEvent> reports) {
        this.nodes = nodes;
        this.post = post;
        this.reports = reports;
        this.ioTimeout = ioTimeout;
        this.pair = new PairDevice(local, lacking, this);
        this.guest = guestOf.apply(pair);
        if (peer != null) {
            pointAt(peer);
        }
    }

    /// What the guest writes to.
    public PairDevice pair() {
        return pair;
    }

    /// The guest's edge.
    public Gate guest() {
        return guest;
    }

    /// Where the secondary is, or was; a promoted side has none yet.
    public Optional<Peer> peer() {
        lock.lock();
        try {
            return Optional.ofNullable(peer);
        } finally {
            lock.unlock();
        }
    }

    /// How this side gets another secondary.
    public Resync resync() {
        return resync;
    }

    /// Points the link at another secondary; the machine is about to be told.
    void pointAt(Peer other) {
        lock.lock();
        try {
            if (link != null) {
                link.close();
            }
            peer = other;
            link = new PeerLink(other, ioTimeout, nodes.common(other.target().export()), post);
        } finally {
            lock.unlock();
        }
    }

    /// How far the copy is, if one runs.
    public Optional<Status.SyncProgress> progress() {
        lock.lock();
        try {
            return Optional.ofNullable(copy).map(InitialSync::progress);
        } finally {
            lock.unlock();
        }
    }

    /// How long the guest was held at checkpoints.
    public Pauses pauses() {
        return pauses;
    }

    /// Takes over what the machine believes now.
    public void installed(Node node) {
        pair.permit(Acknowledgement.of(node));
        if (node.state() == State.RUNNING) {
            pair.copied();
        }
        if (node.state() == State.FAILED) {
            guest.fail(new BlockException(Kind.IO, node.error().orElse("this side has failed")));
        }
        beat(node.session().orElse(null));
    }

    /// Carries out an action of a primary.
    ///
    /// @return false if it is none
    public boolean carryOut(Action action) {
        switch (action) {
            case Action.Flush(long ticket) -> inBackground(ticket, () -> flush(ticket));
            case Action.Drain(long ticket, Optional<Identity> _) -> inBackground(ticket, () -> drain(ticket));
            case Action.Attach(long ticket, Nonce session) -> {
                want(session);
                inBackground(ticket, () -> attach(ticket, session));
            }
            case Action.ShutGuest() -> shutGuest();
            case Action.OpenGuest() -> openGuest();
            case Action.FailRemote(String reason) -> dropPeer(reason);
            case Action.Send(long call, Message.Request request) ->
                Thread.ofVirtual().name("colo-send-" + call).start(() -> send(call, request));
            case Action.StartCopy(boolean onlyLacking) -> startCopy(onlyLacking);
            default -> {
                return false;
            }
        }
        return true;
    }

    @Override
    public void peerFailed(Gate gate, Failure failure) {
        reports.accept(failure.of(PairNodes.REMOTE));
        lose(gate, reason(failure.cause()));
    }

    @Override
    public void localFailed(Failure failure) {
        warn(failure);
        reports.accept(failure.of(PairNodes.LOCAL));
        reports.accept(new QuorumEvent.Failure(nodes.pair(), failure.offset(), failure.length()));
    }

    /// Once a second: a guest on a broken disk tries thousands of times.
    private void warn(Failure failure) {
        long now = System.nanoTime();
        long before = warnedNanos.get();
        if (now - before >= WARN_INTERVAL_NANOS && warnedNanos.compareAndSet(before, now)) {
            LOG.warn("the local disk failed the guest: {}", reason(failure.cause()));
        }
    }

    /// Leaves the peer and releases what belongs to it. The disk and the guest's edge stay.
    @Override
    public void close() {
        beat(null);
        pair.abort(stopped());
        losePeer("this side has stopped").ifPresent(nodes::detach);
        lock.lock();
        try {
            if (link != null) {
                link.close();
            }
        } finally {
            lock.unlock();
        }
    }

    /// What a request hears that nobody will carry out any more.
    static BlockException stopped() {
        return new BlockException(Kind.GONE, "this side has stopped");
    }

    private interface Work {
        void run() throws BlockException;
    }

    /// Runs what ends in an event of its own; only what it throws becomes one here.
    private void inBackground(long ticket, Work work) {
        Thread.ofVirtual().name("colo-action-" + ticket).start(() -> {
            try {
                work.run();
            } catch (BlockException e) {
                post.accept(new Event.Failed(ticket, Culprit.LOCAL, reason(e)));
            } catch (RuntimeException | Error e) {
                LOG.error("action {} went wrong", ticket, e);
                post.accept(new Event.Failed(ticket, Culprit.LOCAL, e.toString()));
            }
        });
    }

    private void flush(long ticket) {
        endFlush(ticket, pair.flushNow());
    }

    private void drain(long ticket) throws BlockException {
        if (!guest.awaitQuiet()) {
            post.accept(new Event.Failed(ticket, Culprit.LOCAL, "the guest was let through meanwhile"));
            return;
        }
        pauses.quiet();
        pair.reconcile();
        PairDevice.FlushOutcome outcome = pair.flushNow();
        pauses.flushed();
        endFlush(ticket, outcome);
    }

    private void endFlush(long ticket, PairDevice.FlushOutcome outcome) {
        if (outcome.peerFailure() != null) {
            post.accept(new Event.Failed(ticket, Culprit.REMOTE, reason(outcome.peerFailure())));
        } else if (outcome.localFailure() != null) {
            post.accept(new Event.Failed(ticket, Culprit.LOCAL, reason(outcome.localFailure())));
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
            join(session, connect(session));
            endFlush(ticket, pair.flushNow());
        } catch (BlockException e) {
            post.accept(new Event.Failed(ticket, Culprit.REMOTE, reason(e)));
        }
    }

    private RemoteDevice connect(Nonce session) throws BlockException {
        RemoteOptions options =
                peer().orElseThrow().options(session.toString()).withDeadlines(CONNECT_PATIENCE, ioTimeout);
        return RemoteDevice.open(options, cause -> connectionLost(session, cause));
    }

    private void join(Nonce session, RemoteDevice device) throws BlockException {
        lock.lock();
        try {
            if (session.equals(wanted) && device.failure() == null && device.size() >= pair.size()) {
                Gate gate = nodes.attach(device);
                attached = new Attachment(session, gate);
                pair.attach(gate, false);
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
                        : "%s has %d bytes, this disk has %d"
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

    private void lose(Gate gate, String why) {
        lock.lock();
        try {
            if (attached != null && attached.gate() == gate) {
                post.accept(new Event.RemoteFailed(why));
            }
        } finally {
            lock.unlock();
        }
    }

    private void dropPeer(String why) {
        losePeer(why).ifPresent(gone -> Thread.ofVirtual().name("colo-release").start(() -> nodes.detach(gone)));
    }

    /// Fails the edge to the peer.
    ///
    /// @return the edge, if there was one
    private Optional<Gate> losePeer(String why) {
        lock.lock();
        try {
            wanted = null;
            Optional<Gate> gone = Optional.ofNullable(attached).map(Attachment::gate);
            attached = null;
            if (copy != null) {
                copy.cancel(why);
                copy = null;
            }
            pair.losePeer(new BlockException(Kind.GONE, why));
            pair.detach();
            return gone;
        } finally {
            lock.unlock();
        }
    }

    private void send(long call, Message.Request request) {
        PeerLink to = link();
        if (to == null) {
            post.accept(new Event.Unreachable(call, "there is no peer"));
            return;
        }
        try {
            Message.Reply reply = to.ask(request);
            pair.lacking().heed(reply);
            post.accept(new Event.Replied(call, reply));
        } catch (QmpException e) {
            post.accept(new Event.Refused(call, e.description()));
        } catch (IOException | RuntimeException | Error e) {
            post.accept(new Event.Unreachable(call, reason(e)));
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }

    private @Nullable PeerLink link() {
        lock.lock();
        try {
            return link;
        } finally {
            lock.unlock();
        }
    }

    private void startCopy(boolean onlyLacking) {
        InitialSync sync = new InitialSync(pair, onlyLacking);
        lock.lock();
        try {
            if (attached == null) {
                return;
            }
            copy = sync;
        } finally {
            lock.unlock();
        }
        Thread.ofVirtual().name("colo-copy").start(() -> runCopy(sync));
    }

    private void runCopy(InitialSync sync) {
        Event end;
        try {
            sync.run();
            end = new Event.Copied();
        } catch (BlockException | RuntimeException | Error e) {
            end = new Event.RemoteFailed("the copy ended early: " + reason(e));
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

    private void beat(@Nullable Nonce session) {
        if (heartbeat != null && !Objects.equals(heartbeat.session(), session)) {
            heartbeat.close();
            heartbeat = null;
        }
        if (heartbeat == null && session != null) {
            heartbeat = Objects.requireNonNull(link()).takeHeartbeat();
            if (heartbeat == null) {
                post.accept(new Event.LinkLost(PeerLink.POINTED_ELSEWHERE));
            } else {
                heartbeat.begin(session);
            }
        }
    }

    private void shutGuest() {
        if (!guestShut) {
            pauses.begin();
            guest.shut();
            guestShut = true;
        }
    }

    private void openGuest() {
        if (guestShut) {
            guest.open();
            guestShut = false;
            pauses.end().ifPresent(pause -> LOG.info("{}", pause));
        }
    }

    private static String reason(Throwable e) {
        String message = e.getMessage();
        return message == null ? e.toString() : message;
    }
}
