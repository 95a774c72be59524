package dev.lockstep.colo.machine.pair;

import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Standby;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.core.Requester;
import java.util.Optional;

/// Keeps the standby guest of a supervised pair and the secondary's checkpoint in step.
///
/// A checkpoint with memory commits when the secondary has both the primary's request and the whole
/// memory. Every other change of the secondary's checkpoint discards the standby guest.
final class StandbyGuest {
    private StandbyGuest() {}

    /// Handles an order of the supervisor, and returns whether the event was one.
    static boolean handle(PairTransition t, Event event) {
        if (!(event instanceof Event.OperatorCommand(long request, Order.Supervise order))) {
            return false;
        }
        Requester requester = new Requester.Operator(request);
        switch (order) {
            case START_STANDBY -> start(t, requester);
            case COMMIT_MEMORY -> receiveMemory(t, requester);
            case DISCARD_STANDBY -> discardOnOrder(t, requester, event);
            case GUEST_ENDED -> {
                discard(t, "the standby guest has ended");
                t.node.standby = Standby.NONE;
                t.accept(requester);
                SecondaryCheckpoint.resume(t);
            }
            case CHECKPOINT_WITH_MEMORY, HAND_OVER -> orderPrimary(t, requester, order, event);
        }
        return true;
    }

    private static void start(PairTransition t, Requester requester) {
        if (t.node.role != Role.SECONDARY || t.node.state != State.RUNNING) {
            t.reject(requester, "its disks are not in sync");
        } else if (t.node.operation instanceof PairOperation.Promoting) {
            t.reject(requester, "it is being promoted");
        } else if (t.node.standby != Standby.NONE) {
            t.reject(requester, "its previous guest has not ended yet");
        } else {
            t.node.standby = Standby.LOADING;
            t.accept(requester);
        }
    }

    private static void receiveMemory(PairTransition t, Requester requester) {
        if (isAlive(t.node) && t.peer.connected && t.node.memoryRequest.isEmpty()) {
            t.node.memoryRequest = Optional.of(requester);
            SecondaryCheckpoint.resume(t);
        } else {
            t.reject(requester, "the standby guest or the session has ended");
        }
    }

    /// The primary releases its guest's output on success, so a promotion in progress is decided first.
    private static void discardOnOrder(PairTransition t, Requester requester, Event event) {
        if (t.node.role == Role.PRIMARY) {
            t.reject(requester, "this node is the primary");
        } else if (t.node.operation instanceof PairOperation.Promoting) {
            t.defer(event);
        } else {
            discard(t, "the standby guest was discarded");
            t.accept(requester);
            SecondaryCheckpoint.resume(t);
        }
    }

    private static void orderPrimary(PairTransition t, Requester requester, Order.Supervise order, Event event) {
        if (t.node.role != Role.PRIMARY || t.node.state != State.RUNNING) {
            t.reject(requester, "this node is not the primary of a running pair");
        } else if (order == Order.Supervise.HAND_OVER) {
            PairDemotion.yieldToStandby(t, requester);
        } else if (t.node.isIdle()) {
            Checkpoint.beginWithMemory(t, requester);
        } else {
            t.defer(event);
        }
    }

    /// Whether there is a standby guest that a checkpoint can make usable.
    static boolean isAlive(PairState node) {
        return node.standby == Standby.LOADING || node.standby == Standby.READY;
    }

    /// Lets the held end of the memory pass. The guest's requests wait until the checkpoint is stored.
    static void commit(PairTransition t) {
        t.accept(t.node.memoryRequest.orElseThrow());
        t.node.memoryRequest = Optional.empty();
        t.node.standby = Standby.READY;
    }

    /// Marks the standby guest, if there is one, as unusable.
    static void discard(PairTransition t, String reason) {
        rejectMemory(t, reason);
        if (t.node.standby != Standby.NONE) {
            t.node.standby = Standby.DISCARDED;
        }
    }

    /// Rejects the memory that waits for its checkpoint. The standby guest stays at the previous one.
    static void rejectMemory(PairTransition t, String reason) {
        t.node.memoryRequest.ifPresent(requester -> t.reject(requester, reason));
        t.node.memoryRequest = Optional.empty();
    }

    /// Returns why the node's guest process rules out a failover.
    static Optional<String> obstacle(PairState node, FailoverTo to) {
        return switch (node.standby) {
            case NONE -> Optional.empty();
            case READY ->
                to == FailoverTo.CHECKPOINT
                        ? Optional.empty()
                        : Optional.of("the standby guest is at the checkpoint; run `lockstep vm failover`");
            case LOADING, DISCARDED -> Optional.of("an unusable standby guest has not ended yet; try again");
        };
    }
}
