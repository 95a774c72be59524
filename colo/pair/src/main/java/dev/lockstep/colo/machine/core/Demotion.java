package dev.lockstep.colo.machine.core;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.RoleChange;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.State;
import java.util.Optional;

/// Turns a primary into a secondary: in a switchover, after a disk failure, or because its peer was promoted.
///
/// The node stops acknowledging and reading in the step that decides it. Only then is the peer asked to
/// take over.
public final class Demotion {
    private Demotion() {}

    /// Handles the end of a demotion or of a handover, and returns whether the event was one.
    public static boolean handle(Transition<?> t, Event event) {
        if (t.peer.handover.isPresent() && event.ends(t.peer.handover.get().call())) {

            handedOver(t, t.peer.handover.get().requester(), event.failure());
            return true;
        }
        if (!(t.node.operation instanceof Operation.Demoting demoting) || !event.ends(demoting.ticket())) {
            return false;
        }
        if (event instanceof Event.Failed failed) {
            t.fail(failed.reason());
        } else {
            if (t.record().standing() == Standing.STALE) {
                t.degradeTo(State.STALE, "this disk needs a resync");
            }
            t.ready();
            t.idle();
        }
        return true;
    }

    /// Gives up the role because the peer has been promoted.
    public static void depose(Transition<?> t, String reason) {
        t.warn(reason + "; this node becomes the secondary");
        demote(t, RoleChange.FAILOVER, reason);
        t.node.error = Optional.empty();
    }

    /// Stops serving, and builds the data path of a secondary.
    public static void demote(Transition<?> t, RoleChange cause, String reason) {
        if (t.node.operation.stopsPrimary()
                && t.node.operation.requester() instanceof Requester.Operator(long request)) {
            // The node stops as a secondary instead.
            t.idle();
            t.defer(new Event.OperatorCommand(request, new Order.Quit(t.nanos)));
        }
        t.abort(reason);
        t.endSessions(reason);
        t.changeRole(Role.SECONDARY, cause, reason);
        t.node.restarted = t.record().open();

        t.peer.heardNanos = t.nanos;
        if (cause == RoleChange.SWITCHOVER) {
            t.become(State.WAITING, reason);
        } else {
            t.degradeTo(State.WAITING, reason);
        }
        if (!t.node.forwardsClients()) {
            t.act(new Action.DisconnectClients("this node is no longer the primary"));
        }
        t.node.operation = new Operation.Demoting(t.start(Action.Demote::new));
    }

    private static void handedOver(Transition<?> t, Requester requester, Optional<String> failure) {
        t.peer.handover = Optional.empty();
        if (failure.isEmpty()) {
            t.accept(requester);
        } else if (!requester.equals(Requester.SELF)) {
            t.reject(requester, "the peer did not take over: " + failure.get());
        } else if (t.node.role == Role.SECONDARY && !t.peer.connected) {
            t.report("the peer did not take over: " + failure.get());
        }
    }
}
