package dev.lockstep.colo.machine.pair;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Event.FailureSource;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.pair.PairOperation.Leaving.Stage;
import java.util.Optional;

/// Ends a primary's session with both disks equal, in order to stop, to switch over or to resize.
///
/// The guest is drained, the secondary takes a last checkpoint, and both nodes store a clean stop. From
/// there a crash of either node leads to the same states as a restart of the pair.
final class Leaving {
    private Leaving() {}

    static void stop(PairTransition t, Requester requester, Order.Quit order) {
        if (t.node.holdsWrites() || t.node.record.isEmpty() || t.node.state == State.WAITING) {
            // Held writes are never acknowledged, so there is nothing to flush, and the record stays.
            t.exit(requester);
        } else {
            drain(t, new PairOperation.Leaving(Stage.DRAINING, 0, requester, order, t.nanos));
        }
    }

    static void switchOver(PairTransition t, Requester requester, Order.Switchover order) {
        if (t.settings.supervised()) {
            t.reject(requester, "this pair runs a virtual machine; use `lockstep vm switchover`");
        } else if (order.to().isPresent()) {
            t.reject(requester, "the nodes of a pair have no names; omit --to");
        } else if (t.node.state != State.RUNNING) {
            t.reject(requester, "a switchover needs a running pair, and this node is " + t.node.state.label());
        } else {
            flush(t, requester, order);
        }
    }

    static void resize(PairTransition t, Requester requester, Order.Resize order) {
        if (t.settings.supervised()) {
            t.reject(
                    requester,
                    "a resize would disconnect the guest; stop `lockstep vm`, and resize the pair under `lockstep colo node`");
        } else if (t.node.state == State.RUNNING) {
            flush(t, requester, order);
        } else if (t.node.state == State.DEGRADED && !t.node.holdsWrites()) {
            drain(t, new PairOperation.Leaving(Stage.DRAINING, 0, requester, order, t.nanos));
        } else {
            t.reject(requester, "a resize needs a running pair, and this node is " + t.node.state.label());
        }
    }

    private static void flush(PairTransition t, Requester requester, Order order) {
        t.await(new PairOperation.Leaving(Stage.FLUSHING, t.start(Action.Flush::new), requester, order, t.nanos));
    }

    private static void drain(PairTransition t, PairOperation.Leaving operation) {
        t.await(operation.at(Stage.DRAINING, t.drain(Optional.empty()), t.nanos));
    }

    /// Advances the operation, and returns whether the event belonged to it.
    static boolean handle(PairTransition t, Event event) {
        if (!(t.node.operation instanceof PairOperation.Leaving operation)) {
            return false;
        }
        if (event instanceof Event.Clock
                && awaitsPeer(operation)
                && t.nanos - operation.sentNanos() > t.settings.ioTimeoutNanos()) {
            failed(t, operation, "the secondary did not answer in time", FailureSource.REMOTE);
            return false;
        }
        if (!event.ends(operation.ticket())) {
            return false;
        }
        Optional<String> failure = event.failure();
        if (event instanceof Event.Failed failed && failed.source() == FailureSource.REMOTE) {
            PrimarySide.lost(t, failed.reason());
        } else if (failure.isPresent()) {
            failed(
                    t,
                    operation,
                    failure.get(),
                    event instanceof Event.Failed ? FailureSource.LOCAL : FailureSource.REMOTE);
        } else {
            advance(t, operation, event);
        }
        return true;
    }

    private static boolean awaitsPeer(PairOperation.Leaving operation) {
        return operation.stage() == Stage.SENT
                || operation.stage() == Stage.HANDING_OVER
                || operation.stage() == Stage.GROWING_PEER;
    }

    private static void advance(PairTransition t, PairOperation.Leaving operation, Event outcome) {
        switch (operation.stage()) {
            case FLUSHING -> drain(t, operation);
            case DRAINING -> drained(t, operation);
            case SENT -> {
                long epoch = t.record().epoch() + 1;
                if (outcome instanceof Event.Replied replied
                        && replied.reply().equals(new Message.Checkpointed(epoch))) {
                    PrimarySide.endSession(t, "the session has ended");
                    t.become(State.WAITING, "the session has ended cleanly");
                    t.await(operation.at(
                            Stage.STORING,
                            t.store(t.record().at(epoch).as(Standing.PAIRED).closed()),
                            t.nanos));
                } else {
                    failed(t, operation, "the secondary sent an unexpected reply", FailureSource.REMOTE);
                }
            }
            case STORING -> left(t, operation);
            case STORING_ALONE, HANDING_OVER -> t.exit(operation.requester());
            case GROWING_PEER -> grow(t, operation);
            case GROWING -> rejoin(t, operation.requester());
        }
    }

    private static void drained(PairTransition t, PairOperation.Leaving operation) {
        if (t.node.state == State.RUNNING) {
            DurableRecord record = t.record();
            t.node.ending = PeerLoss.Ending.BY_PRIMARY;
            long call = t.send(new Message.Leave(
                    t.peer.session.orElseThrow(), record.identity().generation(), record.epoch() + 1));
            t.await(operation.at(Stage.SENT, call, t.nanos));
        } else if (operation.order() instanceof Order.Resize) {
            grow(t, operation);
        } else {
            stopAlone(t, operation);
        }
    }

    private static void left(PairTransition t, PairOperation.Leaving operation) {
        switch (operation.order()) {
            case Order.Switchover _ -> PairDemotion.switchOver(t, operation.requester());
            case Order.Resize resize ->
                t.await(operation.at(
                        Stage.GROWING_PEER, t.send(new Message.Grow(resize.disk(), resize.bytes())), t.nanos));
            default -> {
                if (t.policy().handsOverAtStop(t.settings)) {
                    long call = t.send(Message.TakeOver.from(t.record()));
                    t.await(operation.at(Stage.HANDING_OVER, call, t.nanos));
                } else {
                    t.exit(operation.requester());
                }
            }
        }
    }

    private static void grow(PairTransition t, PairOperation.Leaving operation) {
        Order.Resize resize = (Order.Resize) operation.order();
        long ticket = t.start(it -> new Action.Grow(it, resize.disk(), resize.bytes()));
        t.await(operation.at(Stage.GROWING, ticket, t.nanos));
    }

    /// Serves again after a resize, or after the attempt at one.
    private static void rejoin(PairTransition t, Requester requester) {
        if (t.node.state == State.WAITING) {
            Joining.begin(t, PairOperation.Joining.Purpose.RESIZE, requester, SyncMode.UNSPECIFIED);
        } else {
            t.act(new Action.OpenGuest());
            t.accept(requester);
            t.idle();
        }
    }

    private static void failed(PairTransition t, PairOperation.Leaving operation, String reason, FailureSource source) {
        boolean local = source == FailureSource.LOCAL;
        boolean stopping = operation.order() instanceof Order.Quit;
        if (operation.stage() == Stage.HANDING_OVER) {
            t.exit(operation.requester());
        } else if (operation.stage() == Stage.GROWING_PEER || operation.stage() == Stage.GROWING) {
            t.reject(
                    operation.requester(),
                    "the %s could not grow its disk: %s".formatted(local ? "primary" : "secondary", reason));
            rejoin(t, Requester.SELF);
        } else if (!local) {
            PrimarySide.lost(t, reason);
        } else if (stopping) {
            t.warn(reason);
            t.abort(reason);
            t.act(new Action.Exit(Optional.of(reason)));
        } else {
            t.act(new Action.OpenGuest());
            t.abort(reason);
        }
    }

    /// Handles the loss of the secondary, and returns whether the operation continues without it.
    static boolean continuesAlone(PairTransition t, PairOperation.Leaving operation, String reason) {
        if (!(operation.order() instanceof Order.Quit)) {
            t.reject(operation.requester(), "the secondary was lost: " + reason);
            return false;
        }
        if (operation.stage() == Stage.DRAINING && operation.requester() instanceof Requester.Operator(long request)) {
            // The writes that the drain waits for need a decision first. Then the stop begins again.
            t.defer(new Event.OperatorCommand(request, operation.order()));
            return false;
        }
        // Both disks were flushed with the guest drained, so this is still a clean stop of this node.
        if (operation.stage() == Stage.SENT) {
            stopAlone(t, operation);
        }
        return true;
    }

    /// Completes a stop that waits for the secondary to take over, and returns whether there was one. The new
    /// primary's first request can overtake its reply.
    static boolean endsWithHandover(PairTransition t) {
        if (t.node.operation instanceof PairOperation.Leaving operation && operation.stage() == Stage.HANDING_OVER) {
            t.exit(operation.requester());
            return true;
        }
        return false;
    }

    private static void stopAlone(PairTransition t, PairOperation.Leaving operation) {
        t.await(operation.at(Stage.STORING_ALONE, t.store(t.record().closed()), t.nanos));
    }
}
