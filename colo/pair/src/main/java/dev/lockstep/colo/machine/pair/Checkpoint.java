package dev.lockstep.colo.machine.pair;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Advice;
import dev.lockstep.colo.machine.BufferUse;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.OnFullBuffers;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.core.VolumeOwnership;
import dev.lockstep.colo.machine.pair.PairOperation.Checkpointing;
import dev.lockstep.colo.machine.pair.PairOperation.Checkpointing.Stage;
import java.util.Optional;

/// Takes a checkpoint, on the primary's side. A resync ends with one in every mode.
///
/// The commit point is the secondary's record. Between the request and the reply the primary is in doubt,
/// which it stores first. A node in doubt may do what a paired node may do, so the guest is not held for
/// either of the primary's stores.
final class Checkpoint {
    private Checkpoint() {}

    /// Begins a checkpoint that was ordered.
    static void order(PairTransition t, Requester requester) {
        if (t.node.mode == Mode.SYNC) {
            t.reject(requester, Advice.NO_CHECKPOINTS);
        } else if (t.node.state != State.RUNNING) {
            String advice = "; bring its peer back. With fixed roles, then run `lockstep colo resync` on the primary";
            t.reject(
                    requester,
                    "a checkpoint needs a running pair, and this node is " + t.node.state.label()
                            + (t.node.state == State.DEGRADED ? advice : ""));
        } else {
            begin(t, requester);
        }
    }

    static void endResync(PairTransition t) {
        if (t.node.state != State.SYNCING) {
            return;
        }
        if (t.node.isIdle() && !VolumeOwnership.isPending(t, t.peer)) {
            begin(t, Requester.SELF);
        } else {
            t.defer(new Event.Copied(t.peer.session.orElseThrow()));
        }
    }

    /// Begins the periodic checkpoint of an idle, running pair, if it is due.
    static void beginIfDue(PairTransition t) {
        if (t.settings.checkpoints().areDue(t.nanos - t.node.checkpointNanos)) {
            begin(t, Requester.SELF);
        }
    }

    /// Begins a checkpoint when the secondary's buffers are half full, and holds a guest that fills them
    /// while one is in progress.
    static void buffered(PairTransition t, BufferUse use) {
        boolean warned = t.node.peerBuffers.filter(BufferUse::filling).isPresent();
        t.node.peerBuffers = Optional.of(use);
        if (t.node.state != State.RUNNING) {
            return;
        }
        if (t.settings.checkpoints().onFullBuffers() == OnFullBuffers.END) {
            if (use.filling() && !warned) {
                t.warn(
                        "the secondary's buffers hold %d of %d bytes, and replication stops when they are full; `lockstep colo checkpoint` empties them"
                                .formatted(use.bytes(), use.limitBytes()));
            }
        } else if (t.node.isIdle() && use.halfFull()) {
            begin(t, Requester.SELF);
        } else if (t.node.operation instanceof Checkpointing && use.filling()) {
            t.act(new Action.ShutGuest());
        }
    }

    static void begin(PairTransition t, Requester requester) {
        t.node.checkpointNanos = t.nanos;
        Checkpointing operation = new Checkpointing(Stage.DOUBTING, 0, requester, false, t.nanos, t.nanos);
        t.await(
                t.record().standing() == Standing.ALONE
                        ? operation.at(Stage.FLUSHING, t.start(Action.Flush::new))
                        : operation.at(Stage.DOUBTING, t.store(t.record().as(Standing.CHECKPOINTING))));
    }

    /// Begins a checkpoint of a stopped guest. The record stays in doubt from one such checkpoint to the
    /// next, so only the first makes the guest wait for a store.
    static void beginWithMemory(PairTransition t, Requester requester) {
        t.node.checkpointNanos = t.nanos;
        Checkpointing operation = new Checkpointing(Stage.DOUBTING, 0, requester, true, t.nanos, t.nanos);
        t.await(
                t.record().standing() == Standing.CHECKPOINTING
                        ? operation.at(Stage.DRAINING, t.drain(Optional.empty()))
                        : operation.at(Stage.DOUBTING, t.store(t.record().as(Standing.CHECKPOINTING))));
    }

    /// Handles the outcome of the action or call that a checkpoint waits for.
    static void advance(PairTransition t, Checkpointing operation, Event outcome) {
        switch (outcome) {
            case Event.Replied replied -> replied(t, operation, replied.reply());
            case Event.Refused refused ->
                PrimarySide.lost(
                        t,
                        "the secondary rejected a checkpoint: "
                                + refused.refusal().reason());
            case Event.Unreachable _ -> {
                // The clock repeats the request.
            }
            case Event.Failed failed
            when failed.source() == Event.FailureSource.REMOTE -> PrimarySide.lost(t, failed.reason());
            case Event.Failed failed -> failedLocally(t, failed.reason());
            default -> advance(t, operation);
        }
    }

    private static void advance(PairTransition t, Checkpointing operation) {
        switch (operation.stage()) {
            case DOUBTING -> t.await(operation.at(Stage.FLUSHING, t.start(Action.Flush::new)));
            case FLUSHING -> t.await(operation.at(Stage.DRAINING, t.drain(Optional.empty())));
            case DRAINING -> {
                if ((t.settings.arbitrated() || PeerLoss.holdsOnSilence(t.node)) && !t.sharesHistory()) {
                    t.await(operation.at(Stage.SHARING, t.store(t.record().as(Standing.CHECKPOINTING))));
                } else {
                    send(t, operation);
                }
            }
            case SHARING -> send(t, operation);
            case STORING -> {
                t.become(State.RUNNING, "the resync is complete");
                t.act(new Action.OpenGuest());
                t.node.error = Optional.empty();
                t.accept(operation.requester());
                t.idle();
            }
            case SENT -> {}
        }
    }

    private static void send(PairTransition t, Checkpointing operation) {
        DurableRecord record = t.record();
        long call = t.send(new Message.Checkpoint(
                t.peer.session.orElseThrow(),
                record.identity().generation(),
                record.epoch() + 1,
                operation.withMemory()));
        long first = operation.stage() == Stage.SENT ? operation.firstSentNanos() : t.nanos;
        t.await(new Checkpointing(Stage.SENT, call, operation.requester(), operation.withMemory(), first, t.nanos));
    }

    private static void replied(PairTransition t, Checkpointing operation, Message.Reply reply) {
        long epoch = t.record().epoch() + 1;
        if (!reply.equals(new Message.Checkpointed(epoch))) {
            PrimarySide.lost(t, "the secondary sent an unexpected reply: " + reply);
            return;
        }
        // After a resync the guest waits for the store: until then the peer counts as outdated.
        if (t.node.state == State.RUNNING) {
            t.act(new Action.OpenGuest());
        }
        t.node.peerBuffers = t.node.peerBuffers.map(BufferUse::emptied);
        Standing standing = operation.withMemory() ? Standing.CHECKPOINTING : Standing.PAIRED;
        t.await(operation.at(Stage.STORING, t.storeInSync(t.record().at(epoch).as(standing))));
    }

    /// Repeats an unanswered request, and gives the secondary up after the I/O time-out.
    static void clock(PairTransition t, Checkpointing operation) {
        if (operation.stage() != Stage.SENT || t.nanos - operation.sentNanos() < Timing.RETRY_NANOS) {
            return;
        }
        if (t.nanos - operation.firstSentNanos() > t.settings.ioTimeoutNanos()) {
            PrimarySide.lost(t, "the secondary did not answer a checkpoint in time");
        } else {
            send(t, operation);
        }
    }

    /// Rejects the order of a checkpoint during which the secondary was lost.
    static void abandon(PairTransition t, Checkpointing operation, String reason) {
        String outcome = switch (operation.stage()) {
            case DOUBTING, FLUSHING, DRAINING, SHARING -> "no checkpoint was taken: ";
            case SENT -> "only the secondary knows whether the checkpoint was taken: ";
            case STORING -> "the checkpoint was taken, and then the secondary was lost: ";
        };
        t.reject(operation.requester(), outcome + reason);
    }

    /// Cancels a checkpoint because the local disk could not be flushed. A resync cannot end that way.
    private static void failedLocally(PairTransition t, String reason) {
        if (t.node.state == State.SYNCING) {
            t.warn(reason);
            PrimarySide.lost(t, reason);
            return;
        }
        // Nothing waits for this store: staying in doubt a little longer is harmless.
        long _ = t.store(t.record().as(Standing.PAIRED));
        t.warnOnce("no checkpoint: " + reason);
        t.act(new Action.OpenGuest());
        t.abort(reason);
    }
}
