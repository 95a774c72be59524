package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Advice;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.core.Operation;
import dev.lockstep.colo.machine.core.Operation.Growing;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.core.SecondarySession;
import dev.lockstep.colo.machine.members.MemberOperation.Completing;
import java.util.Optional;

/// The events of a member that is a secondary: it serves one session at a time.
final class MemberSecondary {
    static final String NOT_SUPERVISED =
            "a volume with members cannot run a fault-tolerant virtual machine; use a pair";

    private MemberSecondary() {}

    static void handle(MemberTransition t, Event event) {
        if (event.ends(t.node.operation.ticket())) {
            event.failure().ifPresentOrElse(reason -> failed(t, reason), () -> advance(t));
            return;
        }
        var _ = SecondarySession.watch(t, event);
        switch (event) {
            case Event.Clock _ -> {
                MemberAcceptance.giveUpIfRemoved(t);
                leaveAfterLostWrites(t);
                Election.clock(t);
            }
            case Event.PeerRequest request -> answer(t, request);
            case Event.OperatorCommand command -> execute(t, command);
            case Event.RemoteFailed failed when SecondarySession.hasFailed(t, failed) -> t.report(failed.reason());
            default -> {}
        }
    }

    /// Ends a session that has outlasted a failed flush, when the test of the disk begins. The primary has then
    /// received no error, and would count the member as in sync. Only a resync restores the writes.
    private static void leaveAfterLostWrites(MemberTransition t) {
        boolean testing = t.node.diskFailure.filter(it -> it.test().call() != 0).isPresent();
        if (testing && t.node.lostUnflushedWrites && t.node.isIdle() && t.peer.session.isPresent()) {
            long _ = fence(t, "the local disk has failed a flush");
        }
    }

    /// Ends the session, and starts to close its connections. Returns the ticket of that action.
    static long fence(MemberTransition t, String reason) {
        SecondarySession.end(t, reason);
        return t.start(Action.Fence::new);
    }

    private static void answer(MemberTransition t, Event.PeerRequest event) {
        Requester requester = new Requester.Peer(event.call());
        boolean founding = t.node.operation instanceof MemberOperation.Founding;
        switch (event.request()) {
            case Message.PeerStale _, Message.TakeOver _, Message.Leave _ ->
                t.reject(requester, "this node belongs to a volume with members, and the sender runs a pair");
            // Two nodes that wait for each other's reply would otherwise both time out.
            case Message.Query _ when founding -> t.reject(requester, "the peer is being promoted at the same time");
            case Message.Request _ when !t.node.isIdle() -> t.defer(event);
            case Message.Query _ -> t.accept(requester, known(t));
            case Message.Join join -> MemberAcceptance.begin(t, requester, join);
            case Message.Checkpoint message -> complete(t, requester, message);
            case Message.Grow message -> grow(t, requester, message);
            case Message.SweepMarks message -> Sweep.accept(t, requester, message);
            case Message.HandOver message -> Election.takeOver(t, requester, message);
            case Message.Name message ->
                t.reject(
                        requester,
                        t.peer.session.equals(Optional.of(message.session()))
                                ? Refusal.of("the secondary is a member already; try again")
                                : SecondarySession.OVER);
            case Message.Stopping _, Message.WillHold _ -> t.reject(requester, SecondarySession.OVER);
            case Message.SetOwner _, Message.Stamp _, Message.AboutSnapshots _ ->
                throw new IllegalStateException("handled in every role");
        }
    }

    private static Message.Known known(MemberTransition t) {
        boolean upToDate = Election.hasAllWrites(t.node);
        Optional<Message.View> view = t.node.enrolment()
                .map(it -> new Message.View(
                        it,
                        t.peer.connected,
                        t.node.diskFailure.isEmpty(),
                        Sweep.last(t.node),
                        Recency.modifiedMillis(t.node)));
        return SecondarySession.describe(t, upToDate, /* wantsRole= */ upToDate, view);
    }

    /// Begins to store that the resync is complete.
    private static void complete(MemberTransition t, Requester requester, Message.Checkpoint message) {
        if (SecondarySession.isNext(t, requester, message.session(), message.generation(), message.epoch())) {
            t.heard();
            t.node.operation =
                    new Completing(Completing.Stage.DRAINING, t.drain(Optional.empty()), requester, message.epoch());
        }
    }

    private static void complete(MemberTransition t, Completing operation) {
        if (operation.stage() == Completing.Stage.DRAINING) {
            long ticket = t.store(
                    t.record().at(operation.epoch()).as(Standing.FOLLOWING).withoutCheckpoint());
            t.node.operation =
                    new Completing(Completing.Stage.STORING, ticket, operation.requester(), operation.epoch());
            return;
        }
        t.act(new Action.StopSaving());
        t.act(new Action.OpenGuest());
        t.node.reconciling = false;
        SecondarySession.clearLoss(t);
        t.idle();
        SecondarySession.updateState(t, "the resync is complete");
        t.accept(operation.requester(), new Message.Checkpointed(operation.epoch()));
    }

    private static void grow(MemberTransition t, Requester requester, Message.Grow request) {
        if (t.peer.connected) {
            t.reject(requester, SecondarySession.NOT_PRIMARY);
        } else if (t.node.diskFailure.isPresent()) {
            // Each failed flush would postpone the test of the disk.
            t.reject(
                    requester,
                    new Refusal(Refusal.Code.DISK_FAILED, t.node.error().orElseThrow()));
        } else {
            resize(t, requester, request);
        }
    }

    /// Ends the session, and gives a disk the size that the primary has.
    static void resize(MemberTransition t, Requester requester, Message.Grow request) {
        t.node.operation = new Growing(Growing.Stage.FENCING, fence(t, "resize"), requester, request);
    }

    private static void execute(MemberTransition t, Event.OperatorCommand command) {
        Requester requester = new Requester.Operator(command.request());
        switch (command.order()) {
            case Order.Failover _
            when MemberPromotion.isGranted(t.node) -> t.reject(requester, "a failover is already in progress");
            case Order.Quit _ when t.peer.handover.isPresent() -> t.defer(command);
            case Order _ when !t.node.isIdle() -> t.defer(command);
            case Order.Failover order -> Election.order(t, requester, order);
            case Order.Checkpoint _ -> t.reject(requester, Advice.NO_CHECKPOINTS);
            case Order.GoAlone _ -> t.reject(requester, "this node is the secondary; fail over to promote it");
            case Order.Resync _, Order.Switchover _, Order.Resize _, Order.Change _ ->
                t.reject(requester, SecondarySession.NOT_PRIMARY);
            case Order.Quit order when FinalSweeps.delays(t, order) -> t.defer(command);
            case Order.Quit _ -> {
                // The other members continue, so there is no primary to wait for.
                t.act(new Action.ShutGuest());
                t.node.operation = new Operation.Stopping(fence(t, "the node was asked to stop"), requester);
            }
            case Order.AwaitRestart(String member) -> MemberSession.awaitRestart(t, requester, member);
            case Order.Supervise _ -> t.reject(requester, NOT_SUPERVISED);
            case Order.Acquire _, Order.AboutSnapshots _ -> throw new IllegalStateException("handled in every role");
        }
    }

    private static void advance(MemberTransition t) {
        switch (t.node.operation) {
            case MemberOperation.Accepting operation -> MemberAcceptance.advance(t, operation);
            case Completing operation -> complete(t, operation);
            case Growing operation -> SecondarySession.grow(t, operation);
            case Operation.Stopping operation
            when t.node.membership.isPresent()
                    && Election.hasAllWrites(t.node)
                    && t.record().open() ->
                // The disk is flushed, so the member still has every write of its session after a restart.
                t.node.operation = new Operation.Stopping(t.store(t.record().closed()), operation.requester());
            case Operation.Stopping operation -> t.exit(operation.requester());
            default -> {}
        }
    }

    private static void failed(MemberTransition t, String reason) {
        t.report(reason);
        SecondarySession.abort(t, reason, t.node.operation instanceof MemberOperation.Accepting);
    }
}
