package dev.lockstep.colo.machine;

import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Optional;
import java.util.function.LongFunction;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// One step in progress: a copy of the state that is being changed, and the actions so far.
///
/// It does not outlive [Machine#step], so the machine stays a pure function.
final class Transition {
    /// The most requests that may wait behind one operation.
    private static final int DEFERRED_MAX = 16;

    final ReplicaState node;
    final PeerState peer;
    final Settings settings;

    final long nanos;

    private final List<Action> actions = new ArrayList<>();

    /// The random number of this step, until it is used.
    private @Nullable Nonce random;

    Transition(ReplicaState before, StepInput input) {
        node = before.copy();
        peer = node.peer;
        settings = node.settings;

        nanos = input.nanos();
        random = input.random();
    }

    RolePolicy policy() {
        return node.policy();
    }

    /// Returns the membership record of a node that has one.
    Membership membership() {
        return node.membership.orElseThrow();
    }

    /// Returns the name of a node that is a member.
    String name() {
        return node.name.orElseThrow();
    }

    Step end() {
        return new Step(node, actions);
    }

    /// Returns the record of a node that has one, as every node in a session has.
    DurableRecord record() {
        return node.record.orElseThrow();
    }

    /// Whether the peer may hold this node's history too, and be promoted from it.
    boolean sharesHistory() {
        return node.record.filter(DurableRecord::isShared).isPresent();
    }

    /// Returns the step's random number, which can be used once.
    Nonce random() {
        Nonce nonce = random;
        if (nonce == null) {
            throw new IllegalStateException("a step used its random number twice");
        }
        random = null;
        return nonce;
    }

    /// Whether [#random] has not been used yet.
    boolean hasRandom() {
        return random != null;
    }

    /// Returns this node's history under a new generation, which is marked if the node may have lost writes.
    Identity branch(Nonce drawn) {
        Nonce generation = node.unmarkedLoss.mark(drawn);
        return node.record
                .map(record -> record.identity().branch(generation))
                .orElseGet(() -> Identity.first(generation));
    }

    void act(Action action) {
        actions.add(action);
    }

    /// Starts a long action, and returns its ticket.
    long start(LongFunction<Action> action) {
        long ticket = ++node.tickets;
        act(action.apply(ticket));
        return ticket;
    }

    /// Sends a request to the peer, and returns the number of the call.
    long send(Message.Request request) {
        return send(peer.name, request);
    }

    /// Sends a request to a member, and returns the number of the call.
    long send(String member, Message.Request request) {
        return start(call -> new Action.Send(call, member, request));
    }

    /// Holds the guest's requests and starts to drain them.
    ///
    /// @param next the checkpoint that a secondary's new buffers are for
    long drain(Optional<Identity> next) {
        act(new Action.ShutGuest());
        return start(ticket -> new Action.Drain(ticket, next));
    }

    /// Asks the arbiter whether this node may continue alone from its record.
    long claim(Claim.Terms terms) {
        return start(ticket -> new Action.AskArbiter(ticket, new Claim(record().identity(), record().role(), terms)));
    }

    /// Starts to store a record, which takes effect at its [Event.Stored].
    long store(DurableRecord next) {
        LossMarking.storing(node, next);
        node.record = Optional.of(next);
        long ticket = start(
                it -> new Action.Store(it, next, peer.lastSynced, node.diskIdentity, node.owner, node.enrolment()));
        node.recording.storing(node.membership, ticket);
        VolumeOwnership.storing(node, ticket);
        return ticket;
    }

    /// Starts to store the record of a primary whose secondary holds everything.
    long storeInSync(DurableRecord next) {
        peer.lastSynced = Optional.of(next.identity().generation());
        return store(next);
    }

    /// Changes the state as part of normal operation.
    void become(State next, String reason) {
        change(next, reason, false);
    }

    /// Changes the state because of a fault.
    void degradeTo(State next, String reason) {
        change(next, reason, true);
    }

    private void change(State next, String reason, boolean alarming) {
        if (next == node.state) {
            return;
        }
        if (!node.hasMembers() && !node.state.mayBecome(next)) {
            throw new IllegalStateException("%s may not become %s (%s)".formatted(node.state, next, reason));
        }
        act(new Action.Changed(node.state, next, reason, node.epoch(), alarming));
        node.state = next;
    }

    void changeRole(Role role, RoleChange cause, String reason) {
        node.role = role;
        node.allowOverwrite = false;
        node.guestsBlocked = false;
        // The guest of a former primary may still be running.
        node.standby = role == Role.SECONDARY && settings.supervised() ? Standby.DISCARDED : Standby.NONE;
        node.hadGuest = false;
        node.guestWrote = false;
        node.hasPreSyncSnapshot = false;
        node.reconciling = false;
        peer.outdateNotice = Optional.empty();
        peer.probe = PeerState.Attempt.waiting(nanos - Timing.PROBE_NANOS);
        peer.resumeFailed = false;
        peer.takeOverRefused = false;
        act(new Action.RoleChanged(role, cause, reason));
    }

    /// Lets the guest's requests through, and reports that the start is complete.
    void ready() {
        act(new Action.OpenGuest());
        act(new Action.Ready());
    }

    void idle() {
        node.operation = new Operation.Idle();
    }

    /// Reports success to an operator, or `reply` to the peer.
    void accept(Requester requester, Message.Reply reply) {
        switch (requester) {
            case Requester.Operator(long request) -> act(new Action.Answer(request, Optional.empty()));
            case Requester.Peer(long call) -> act(new Action.Reply(call, reply));
            case Requester.Self() -> {}
        }
    }

    /// Reports success without a result.
    void accept(Requester requester) {
        accept(requester, new Message.Acknowledged());
    }

    void reject(Requester requester, String reason) {
        reject(requester, Refusal.of(reason));
    }

    void reject(Requester requester, Refusal refusal) {
        switch (requester) {
            case Requester.Operator(long request) -> act(new Action.Answer(request, Optional.of(refusal.reason())));
            case Requester.Peer(long call) -> act(new Action.Refuse(call, refusal));
            case Requester.Self() -> {}
        }
    }

    /// Ends the operation and rejects the request that waits for it.
    void abort(String reason) {
        reject(node.operation.requester(), reason);
        idle();
    }

    void warn(String reason) {
        act(new Action.Warn(reason));
    }

    /// Sets the error, and logs it unless it is the current one.
    void report(String reason) {
        if (!node.error.equals(Optional.of(reason))) {
            warn(reason);
        }
        node.error = Optional.of(reason);
    }

    /// Sets the error of an attempt that is repeated, and logs only the first.
    void warnOnce(String reason) {
        if (node.error.isEmpty()) {
            warn(reason);
        }
        node.error = Optional.of(reason);
    }

    /// Keeps an event until the operation has ended.
    void defer(Event event) {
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
    Event takeDeferred() {
        Event first = node.deferred.getFirst();
        node.deferred = node.deferred.stream().skip(1).toList();
        return first;
    }

    /// Records a heartbeat or another message of the peer.
    void heard() {
        peer.heard(nanos);
    }

    /// Records a clock event, and returns whether the heartbeat time-out has just expired.
    boolean heartbeatExpires() {
        return !expiredHeartbeats(List.of(peer)).isEmpty();
    }

    /// Records a clock event, and returns the peers whose heartbeat time-out has just expired.
    <P extends PeerState> List<P> expiredHeartbeats(Collection<P> peers) {
        // A late clock event shows that the process itself was paused, so the silence since the last one proves
        // nothing.
        boolean paused = nanos - node.nextClockNanos() > 2 * Timing.TICK_NANOS;
        long elapsed = nanos - node.tickedNanos;
        node.tickedNanos = nanos;
        List<P> expired = new ArrayList<>();
        long longestSilence = -1;
        for (P other : peers) {
            if (other.connected && other.session.isPresent()) {
                if (paused) {
                    other.heardNanos += Math.min(elapsed, nanos - other.heardNanos);
                } else if (nanos - other.heardNanos > settings.heartbeatTimeoutNanos()) {
                    expired.add(other);
                }
                longestSilence = Math.max(longestSilence, nanos - other.heardNanos);
            }
        }
        // Two heartbeat intervals of silence and two of slack end before the time-out.
        long twoBeats = 2 * settings.heartbeatNanos();
        boolean isCalm = node.hasMembers() && longestSilence >= 0 && longestSilence < twoBeats;
        node.clockSlackNanos = isCalm ? twoBeats - 2 * Timing.TICK_NANOS : 0;
        return expired;
    }

    long silentNanos() {
        return nanos - peer.heardNanos;
    }

    /// Describes an expired heartbeat time-out.
    String silence(String peerRole) {
        return "no heartbeat from the %s for %d ms".formatted(peerRole, settings.heartbeatTimeoutNanos() / 1_000_000);
    }
}
