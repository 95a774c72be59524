package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.Boundary;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.core.Requester;
import java.util.List;
import java.util.Optional;
import java.util.Set;

/// Passes the events that concern snapshots to the class of one task. The tasks run beside the node's operation, so
/// that a sweep never prolongs the hold of a snapshot.
final class Snapshots {
    private Snapshots() {}

    /// Returns whether the event concerned snapshots.
    static boolean handle(MemberTransition t, Event event) {
        SnapshotState state = t.node.snapshots;
        switch (event) {
            case Event.HistoryChanged(List<Boundary> history) -> state.history = history;
            case Event.OperatorCommand(long request, Order.Retain(Set<Nonce> wanted, Set<Nonce> deleted)) -> {
                if (!state.wanted.containsAll(wanted)) {
                    state.failedCopies = 0;
                    state.copyNanos = t.nanos;
                }
                state.wanted = wanted;
                state.deleted = deleted;
                t.accept(new Requester.Operator(request));
            }
            case Event.OperatorCommand(long request, Order.TakeSnapshot order) ->
                SnapshotCreation.order(t, new Requester.Operator(request), order);
            case Event.PeerRequest(long call, Message.AboutSnapshots request) -> answer(t, call, request);
            default -> {
                return SnapshotCreation.handle(t, event)
                        || SnapshotParticipant.handle(t, event)
                        || SnapshotCatchUp.handle(t, event)
                        || SnapshotDeletion.handle(t, event)
                        || SnapshotAnnouncement.handle(t, event)
                        || Revert.handle(t, event);
            }
        }
        return true;
    }

    private static void answer(MemberTransition t, long call, Message.AboutSnapshots request) {
        Requester requester = new Requester.Peer(call);
        switch (request) {
            case Message.TakeSnapshot message -> SnapshotParticipant.accept(t, requester, message);
            case Message.Announce message -> SnapshotAnnouncement.accept(t, call, message);
            case Message.CutAnchor message -> SnapshotCreation.beginAnchor(t, requester, message);
            case Message.ListSnapshots _ -> t.accept(requester, SnapshotCatchUp.describe(t.node));
        }
    }

    /// Takes the steps that the state calls for. It runs after every event.
    static void proceed(MemberTransition t) {
        if (t.node.state == State.FAILED || t.node.membership.isEmpty()) {
            return;
        }
        if (t.node.role == Role.PRIMARY) {
            SnapshotAnnouncement.proceed(t);
            SnapshotCreation.proceed(t);
            Revert.proceed(t);
        }
        SnapshotParticipant.proceed(t);
        SnapshotDeletion.proceed(t);
        SnapshotCatchUp.proceed(t);
    }

    /// Ends the work of a primary that gives up its role. Its data path fails the requests that are held.
    static void endAsPrimary(MemberTransition t, String reason) {
        SnapshotCreation.forget(t, reason);
        t.node.snapshots.revertTicket = 0;
        t.node.snapshots.reverted = Optional.empty();
    }

    /// Sets the error, and logs it unless it is the current one.
    static void report(MemberTransition t, SnapshotError.Kind kind, String reason) {
        Optional<SnapshotError> error = Optional.of(new SnapshotError(kind, reason));
        if (!t.node.snapshots.error.equals(error)) {
            t.warn(reason);
        }
        t.node.snapshots.error = error;
    }
}
