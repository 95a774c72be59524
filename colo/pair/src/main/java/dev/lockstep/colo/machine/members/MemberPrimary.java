package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Advice;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.MemberStatus;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.WriteLoss;
import dev.lockstep.colo.machine.core.Demotion;
import dev.lockstep.colo.machine.core.LossMarking;
import dev.lockstep.colo.machine.core.PeerState;
import dev.lockstep.colo.machine.core.Requester;
import java.util.List;
import java.util.Optional;
import java.util.Set;

/// The events of a primary with members. It passes each to a [MemberSession], to the [InSyncSet] or to [MemberLeaving].
final class MemberPrimary {
    private MemberPrimary() {}

    /// Completes a promotion. The node serves when every member of the in-sync set has joined it or has been removed,
    /// so that each possible successor continues its history.
    static void begin(MemberTransition t) {
        Recording recording = t.node.recording;
        t.node.hasServed = true;
        for (MemberPeer member : t.node.members.values()) {
            MemberSession.expect(t, member);
            member.join = Optional.empty();
            member.equalAtSwitchover = recording.equal.contains(member.name);
            if (recording.predecessor.equals(Optional.of(member.name)) && isPredecessorGone(t, member)) {
                member.droppableNanos = t.nanos;
            }
            member.answer = Optional.empty();
            // A primary ignores the answer to a query that is still in flight.
            member.probe = PeerState.Attempt.waiting(t.nanos);
        }
        recording.proposal = Optional.empty();
        recording.equal = Set.of();
        t.act(new Action.DropBuffers());
        t.act(new Action.OpenGuest());
        t.become(State.WAITING, "the members are joining");
        t.idle();
    }

    /// Whether the previous primary is removed from the in-sync set without the time to join.
    private static boolean isPredecessorGone(MemberTransition t, MemberPeer predecessor) {
        if (!t.node.recording.equal.isEmpty()) {
            // One that has handed over without naming itself as equal is stopping, even if it has answered.
            return !predecessor.equalAtSwitchover;
        }
        // After a crash, only a comparison finds damage in this node's marked regions. A running predecessor can lack
        // a recent answer: its host may stall, and an ordered promotion does not wait for one.
        return !InSyncSet.followsCrash(t.node)
                && Election.answer(t.nanos, predecessor).isEmpty();
    }

    /// Ends every session, and gives up a change of the record whose outcome is unknown.
    static void end(MemberTransition t, String reason) {
        for (MemberPeer member : t.node.members.values()) {
            MemberSession.end(t, member, reason);
            member.error = Optional.empty();
        }
        t.node.recording.proposal.ifPresent(it -> t.reject(it.requester(), reason));
        t.node.recording.proposal = Optional.empty();
        t.node.recording.overridden = false;
        FinalSweeps.end(t);
        Snapshots.endAsPrimary(t, reason);
    }

    static void handle(MemberTransition t, Event event) {
        for (MemberPeer member : t.node.members.values()) {
            if (event.ends(member.ticket)) {
                MemberSession.advance(t, member, event);
                return;
            }
        }
        if (MemberLeaving.handle(t, event)) {
            return;
        }
        switch (event) {
            case Event.Clock _ ->
                t.expiredHeartbeats(t.node.members.values())
                        .forEach(it -> MemberSession.lose(t, it, t.silence("secondary")));
            case Event.Heard(Nonce session) -> of(t, Optional.of(session)).forEach(it -> it.heard(t.nanos));
            case Event.Confirmed(Nonce session, long sentNanos) ->
                of(t, Optional.of(session)).forEach(it -> it.confirmedNanos = sentNanos);
            case Event.LinkLost(Optional<Nonce> session, String reason) ->
                of(t, session).forEach(it -> MemberSession.lose(t, it, reason));
            case Event.RemoteFailed(Optional<Nonce> session, String reason) ->
                of(t, session).forEach(it -> MemberSession.lose(t, it, reason));
            case Event.Copied(Nonce session) -> of(t, Optional.of(session)).forEach(it -> MemberSession.copied(t, it));
            case Event.PeerRequest(long call, Message.Stopping request)
            when !of(t, Optional.of(request.session())).isEmpty() -> FinalSweeps.request(t, call);
            case Event.PeerRequest request -> refuse(t, request.call());
            case Event.OperatorCommand command -> execute(t, command);
            default -> {}
        }
    }

    /// Rejects the request of another node, which learns from the refusal that this one is the primary.
    static void refuse(MemberTransition t, long call) {
        t.reject(new Requester.Peer(call), new Refusal(Refusal.Code.PEER_IS_PRIMARY, Refusal.PRIMARY_PREFIX));
    }

    /// Returns the member of a session. An event without a session dates from the node's time as a secondary.
    private static List<MemberPeer> of(MemberTransition t, Optional<Nonce> session) {
        return t.node.members.values().stream()
                .filter(it -> session.isPresent() && it.session.equals(session))
                .toList();
    }

    private static void execute(MemberTransition t, Event.OperatorCommand command) {
        Requester requester = new Requester.Operator(command.request());
        Optional<PeerState.Attempt> change = t.node.recording.proposal.map(Recording.Proposal::attempt);
        boolean needsRecord = command.order() instanceof Order.Change || command.order() instanceof Order.Switchover;
        if (needsRecord && change.filter(PeerState.Attempt::refused).isPresent()) {
            t.reject(requester, t.node.error.orElse("the arbiter has not stored the previous change; try again"));
            return;
        }
        if (!t.node.isIdle() || (needsRecord && change.isPresent())) {
            t.defer(command);
            return;
        }
        switch (command.order()) {
            case Order.Change order -> InSyncSet.change(t, requester, order);
            case Order.Checkpoint _ -> t.reject(requester, Advice.NO_CHECKPOINTS);
            case Order.Failover _ -> t.reject(requester, "this node is already the primary");
            case Order.GoAlone _ -> {
                t.node.recording.overridden = t.node.holdsWrites();
                t.accept(requester);
            }
            case Order.Resync(boolean force) -> {
                t.node.members.values().stream()
                        .filter(it -> it.session.isEmpty())
                        .forEach(it -> {
                            it.force = force;
                            it.forcedNanos = t.nanos;
                            it.retryNanos = t.nanos;
                        });
                t.accept(requester);
            }
            case Order.Quit order when FinalSweeps.delays(t, order) -> t.defer(command);
            case Order.Switchover _, Order.Resize _, Order.Quit _ -> MemberLeaving.begin(t, requester, command.order());
            case Order.AwaitRestart(String member) -> MemberSession.awaitRestart(t, requester, member);
            case Order.Supervise _ -> t.reject(requester, MemberSecondary.NOT_SUPERVISED);
            case Order.Acquire _, Order.AboutSnapshots _ -> throw new IllegalStateException("handled in every role");
        }
    }

    /// Takes the steps that the state calls for. It runs after every event.
    static void proceed(MemberTransition t) {
        if (t.node.role != Role.PRIMARY || t.node.state == State.FAILED) {
            return;
        }
        if (!t.membership().primary().equals(t.name())) {
            Demotion.depose(t, t.membership().primary() + " has been promoted");
            return;
        }
        if (t.node.diskFailure.isEmpty() && !MemberLeaving.isEnding(t)) {
            if (t.node.unmarkedLoss == WriteLoss.NONE) {
                t.node.members.values().forEach(member -> MemberSession.proceed(t, member));
            } else if (t.hasRandom()) {
                // A primary that has kept its role through a failed write-back is the only member in sync.
                LossMarking.branch(t);
            }
        }
        InSyncSet.proceed(t);
        FinalSweeps.proceed(t);
        updateState(t);
    }

    private static void updateState(MemberTransition t) {
        if (t.node.state == State.WAITING && InSyncSet.holdReason(t.node).isPresent()) {
            return;
        }
        List<MemberStatus> behind = t.node.members().stream()
                .filter(it -> it.condition() != MemberStatus.Condition.IN_SYNC)
                .toList();
        Optional<MemberStatus> absent =
                behind.stream().filter(it -> it.session().isEmpty()).findFirst();
        if (absent.isPresent()) {
            String reason = absent.get().member().name() + " is not connected";
            absent.get()
                    .error()
                    .ifPresentOrElse(
                            error -> t.degradeTo(State.DEGRADED, reason + ": " + error),
                            () -> t.become(State.DEGRADED, reason));
        } else if (behind.isEmpty()) {
            t.become(State.RUNNING, "all members are in sync");
        } else {
            t.become(State.SYNCING, "resync of " + behind.getFirst().member().name());
        }
    }
}
