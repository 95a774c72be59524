package dev.lockstep.colo.machine.core;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.RoleChange;
import dev.lockstep.colo.machine.Settings;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.Step;
import dev.lockstep.colo.machine.StepInput;
import dev.lockstep.colo.machine.Timing;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Optional;
import java.util.function.LongFunction;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// One step in progress: a copy of the state that is being changed, and the actions so far.
///
/// It does not outlive the step, so the machine stays a pure function. Each protocol has a subclass, which makes the
/// decisions that the shared operations leave open.
public abstract class Transition<S extends NodeState> {
    /// The most requests that may wait behind one operation.
    private static final int DEFERRED_MAX = 16;

    public final S node;
    public final PeerState peer;
    public final Settings settings;

    public final long nanos;

    private final List<Action> actions;

    /// The random number of this step, until it is used.
    private @Nullable Nonce random;

    /// Begins a step on a state that nothing else refers to.
    protected Transition(S node, StepInput input) {
        this(node, input.nanos(), input.random(), new ArrayList<>());
    }

    /// Continues the step of another protocol.
    protected Transition(S node, Transition<?> begun) {
        this(node, begun.nanos, begun.random, begun.actions);
    }

    private Transition(S node, long nanos, @Nullable Nonce random, List<Action> actions) {
        this.node = node;
        this.nanos = nanos;
        this.random = random;
        this.actions = actions;
        peer = node.peer;
        settings = node.settings;
    }

    /// Notes that the first client has connected, or the last one has gone.
    public void clientsChanged(Event.Clients clients) {
        node.hasClients = clients.present();
    }

    /// Handles an event that the shared operations have not consumed.
    public abstract void handle(Event event);

    /// Whether the deferred events and [#proceed] follow an event.
    public abstract boolean proceedsAfter(Event event);

    /// Takes the steps that the state calls for, at the end of the step of an event.
    public abstract void proceed(Event event);

    /// Handles the failure of the primary's disk, which is already noted in the state.
    protected abstract void primaryDiskFailed(String reason);

    /// Stops the node from serving: without its state file it can promise nothing.
    protected abstract void stateFileFailed(String reason);

    /// Enters the state `failed`.
    protected abstract void fail(String reason);

    /// Ends the sessions of a primary that gives up its role.
    protected abstract void endSessions(String reason);

    /// Handles a secondary's failure to store the volume's owner or a stamp.
    protected abstract void secondaryFailed(PeerState secondary, String reason);

    /// Whether the primary sends its stamp to a secondary.
    protected abstract boolean receivesStamps(PeerState secondary);

    /// Whether every node that may be promoted receives the primary's stamps.
    protected abstract boolean mayAdvanceStamp();

    public Step end() {
        node.assertInvariants();
        return new Step(node, actions);
    }

    /// Returns the record of a node that has one, as every node in a session has.
    public DurableRecord record() {
        return node.record.orElseThrow();
    }

    /// Returns the step's random number, which can be used once.
    public Nonce random() {
        Nonce nonce = random;
        if (nonce == null) {
            throw new IllegalStateException("a step used its random number twice");
        }
        random = null;
        return nonce;
    }

    /// Whether [#random] has not been used yet.
    public boolean hasRandom() {
        return random != null;
    }

    /// Returns this node's history under a new generation, which is marked if the node may have lost writes.
    public Identity branch(Nonce drawn) {
        Nonce generation = node.unmarkedLoss.mark(drawn);
        return node.record
                .map(record -> record.identity().branch(generation))
                .orElseGet(() -> Identity.first(generation));
    }

    public void act(Action action) {
        actions.add(action);
    }

    /// Starts a long action, and returns its ticket.
    public long start(LongFunction<Action> action) {
        long ticket = ++node.tickets;
        act(action.apply(ticket));
        return ticket;
    }

    /// Sends a request to the peer, and returns the number of the call.
    public long send(Message.Request request) {
        return send(peer.name, request);
    }

    /// Sends a request to a member, and returns the number of the call.
    public long send(String member, Message.Request request) {
        return start(call -> new Action.Send(call, member, request));
    }

    /// Holds the guest's requests and starts to drain them.
    ///
    /// @param next the checkpoint that a secondary's new buffers are for
    public long drain(Optional<Identity> next) {
        act(new Action.ShutGuest());
        return start(ticket -> new Action.Drain(ticket, next));
    }

    /// Starts to store a record, which takes effect at its [Event.Stored]. That of a changed disk stays open, because a
    /// closed one proves that the disks are equal.
    public long store(DurableRecord wanted) {
        if (node.damaged) {
            node.lastSynced = Optional.empty();
        }
        DiskIdentity disk = diskIdentityFor(wanted);
        DurableRecord next = disk == DiskIdentity.CHANGED ? wanted.opened() : wanted;
        LossMarking.storing(node, next);
        node.record = Optional.of(next);
        long ticket = start(it -> new Action.Store(
                it, next, node.lastSynced, disk, node.owner, node.enrolment(), node.stamp, node.leaseNanos()));

        VolumeOwnership.storing(node, ticket);
        return ticket;
    }

    /// Returns whether a record describes the present disks. An added disk stays unproven across restarts, until a join
    /// or a promotion begins a new history.
    private DiskIdentity diskIdentityFor(DurableRecord wanted) {
        if (node.damaged) {
            return DiskIdentity.CHANGED;
        }
        return node.followsWithAddedDisk() && wanted.identity().equals(record().identity())
                ? DiskIdentity.UNKNOWN
                : node.diskIdentity;
    }

    /// Changes the state as part of normal operation.
    public void become(State next, String reason) {
        change(next, reason, false);
    }

    /// Changes the state because of a fault.
    public void degradeTo(State next, String reason) {
        change(next, reason, true);
    }

    protected void change(State next, String reason, boolean alarming) {
        if (next == node.state) {
            return;
        }
        act(new Action.Changed(node.state, next, reason, node.epoch(), alarming));
        node.state = next;
    }

    public void changeRole(Role role, RoleChange cause, String reason) {
        node.role = role;
        node.allowOverwrite = false;
        Stamps.expedite(this);
        peer.probe = PeerState.Attempt.waiting(nanos - Timing.PROBE_NANOS);
        act(new Action.RoleChanged(role, cause, reason));
    }

    /// Lets the guest's requests through, and reports that the start is complete.
    public void ready() {
        act(new Action.OpenGuest());
        act(new Action.Ready());
    }

    /// Begins an operation or its next stage, which waits for the outcome of its ticket.
    public void await(Operation next) {
        node.operation = next;
    }

    public void idle() {
        node.operation = new Operation.Idle();
    }

    /// Reports success to an operator, or `reply` to the peer.
    public void accept(Requester requester, Message.Reply reply) {
        switch (requester) {
            case Requester.Operator(long request) -> act(new Action.Answer(request, Optional.empty()));
            case Requester.Peer(long call) -> act(new Action.Reply(call, reply));
            case Requester.Self() -> {}
        }
    }

    /// Reports success without a result.
    public void accept(Requester requester) {
        accept(requester, new Message.Acknowledged());
    }

    public void reject(Requester requester, String reason) {
        reject(requester, Refusal.of(reason));
    }

    public void reject(Requester requester, Refusal refusal) {
        switch (requester) {
            case Requester.Operator(long request) -> act(new Action.Answer(request, Optional.of(refusal)));
            case Requester.Peer(long call) -> act(new Action.Refuse(call, refusal));
            case Requester.Self() -> {}
        }
    }

    /// Ends the operation and rejects the request that waits for it.
    public void abort(String reason) {
        reject(node.operation.requester(), reason);
        idle();
    }

    public void warn(String reason) {
        act(new Action.Warn(reason));
    }

    /// Sets the error without logging it.
    public void noteError(String reason) {
        node.error = Optional.of(reason);
    }

    /// Sets the error, and logs it unless it is the current one.
    public void report(String reason) {
        if (!node.error.equals(Optional.of(reason))) {
            warn(reason);
        }
        node.error = Optional.of(reason);
    }

    /// Sets the error of an attempt that is repeated, and logs only the first.
    public void warnOnce(String reason) {
        if (node.error.isEmpty()) {
            warn(reason);
        }
        node.error = Optional.of(reason);
    }

    /// Keeps an event until the operation has ended.
    public void defer(Event event) {
        Requester requester = switch (event) {
            case Event.OperatorCommand command -> new Requester.Operator(command.request());
            case Event.PeerRequest request -> new Requester.Peer(request.call());
            default -> Requester.SELF;
        };
        if (node.deferred.size() < DEFERRED_MAX || requester.equals(Requester.SELF)) {
            node.deferred =
                    Stream.concat(node.deferred.stream(), Stream.of(event)).toList();
        } else {
            reject(requester, "too many requests are waiting; try again later");
        }
    }

    /// Removes and returns the oldest deferred event.
    public Event takeDeferred() {
        Event first = node.deferred.getFirst();
        node.deferred = node.deferred.stream().skip(1).toList();
        return first;
    }

    /// Records a heartbeat or another message of the peer.
    public void heard() {
        peer.heard(nanos);
    }

    /// Records a clock event, and returns whether the heartbeat time-out has just expired.
    public boolean heartbeatExpires() {
        return !expiredHeartbeats(List.of(peer)).isEmpty();
    }

    /// Records a clock event, and returns the peers whose heartbeat time-out has just expired.
    public <P extends PeerState> List<P> expiredHeartbeats(Collection<P> peers) {
        // A late clock event shows that the process itself was paused, so the silence since the last one proves
        // nothing.
        boolean paused = nanos - node.nextClockNanos() > 2 * Timing.TICK_NANOS;
        long elapsed = nanos - node.tickedNanos;
        node.tickedNanos = nanos;
        List<P> expired = new ArrayList<>();

        for (P other : peers) {
            if (other.connected && other.session.isPresent()) {
                if (paused) {
                    other.heardNanos += Math.min(elapsed, nanos - other.heardNanos);
                } else if (nanos - other.heardNanos > settings.heartbeatTimeoutNanos()) {
                    expired.add(other);
                }
            }
        }
        return expired;
    }

    public long silentNanos() {
        return nanos - peer.heardNanos;
    }

    /// Describes an expired heartbeat time-out.
    public String silence(String peerRole) {
        return "no heartbeat from the %s for %d ms".formatted(peerRole, settings.heartbeatTimeoutNanos() / 1_000_000);
    }

    /// Reports success and ends the process.
    public void exit(Requester requester) {
        accept(requester);
        act(new Action.Exit(Optional.empty()));
    }
}
