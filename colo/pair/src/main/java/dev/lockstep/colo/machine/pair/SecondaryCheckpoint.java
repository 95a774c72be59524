package dev.lockstep.colo.machine.pair;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Standby;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.core.SecondarySession;
import dev.lockstep.colo.machine.pair.PairOperation.Swapping;
import dev.lockstep.colo.machine.pair.PairOperation.Swapping.Kind;
import dev.lockstep.colo.machine.pair.PairOperation.Swapping.Stage;
import java.util.Optional;

/// Takes a checkpoint, on the secondary's side. In `sync` mode that only advances the epoch.
final class SecondaryCheckpoint {
    private SecondaryCheckpoint() {}

    static void begin(PairTransition t, Requester requester, Message.Checkpoint message) {
        if (SecondarySession.isNext(t, requester, message.session(), message.generation(), message.epoch())) {
            // Repetitions of the request may be queued ahead of a handover. If one counted as a heartbeat, the handover
            // would wait for memory that a lost primary never sends.
            if (t.peer.connected || !message.withMemory()) {
                t.heard();
            }
            Kind ordered = message.withMemory() ? Kind.WITH_MEMORY : Kind.ORDERED;
            Kind kind = t.record().standing() == Standing.INCONSISTENT ? Kind.END_OF_RESYNC : ordered;
            drain(t, new Swapping(Stage.DRAINING, 0, requester, kind, message.epoch()));
        }
    }

    static void beginLast(PairTransition t, Requester requester, Message.Leave message) {
        if (SecondarySession.isNext(t, requester, message.session(), message.generation(), message.epoch())) {
            t.heard();
            long ticket = SecondarySide.fence(t, "the primary ends the session");
            t.await(new Swapping(Stage.FENCING, ticket, requester, Kind.LAST, message.epoch()));
        }
    }

    /// Drops what the guest of a secondary without a session has written.
    static void beginLocal(PairTransition t, Requester requester) {
        if (t.peer.connected) {
            t.reject(requester, "this node is a connected secondary; run the command on the primary");
        } else if (!t.node.hasCheckpoint() || t.node.hasPreSyncSnapshot) {
            t.reject(requester, "this node has no checkpoint to begin from");
        } else {
            long ticket = SecondarySide.fence(t, "a local checkpoint");
            t.await(new Swapping(
                    Stage.FENCING, ticket, requester, Kind.LOCAL, t.record().epoch() + 1));
        }
    }

    private static void drain(PairTransition t, Swapping operation) {
        Optional<Identity> next =
                Optional.of(t.record().identity().at(operation.epoch())).filter(_ -> t.node.mode != Mode.SYNC);
        t.await(operation.at(Stage.DRAINING, t.drain(next)));
    }

    static void advance(PairTransition t, Swapping operation) {
        switch (operation.stage()) {
            case FENCING -> drain(t, operation);
            case DRAINING, WAITING_FOR_MEMORY -> drained(t, operation);
            case STORING -> swap(t, operation);
        }
    }

    /// Continues a checkpoint that waits for memory, after the standby guest or the connection has changed.
    static void resume(PairTransition t) {
        if (t.node.operation instanceof Swapping operation && operation.stage() == Stage.WAITING_FOR_MEMORY) {
            drained(t, operation);
        }
    }

    /// Without a standby guest, a checkpoint with memory is one of the disks alone.
    private static void drained(PairTransition t, Swapping operation) {
        if (operation.kind() != Kind.WITH_MEMORY || !StandbyGuest.isAlive(t.node)) {
            store(t, operation);
        } else if (t.node.memoryRequest.isPresent()) {
            StandbyGuest.commit(t);
            store(t, operation);
        } else if (t.peer.connected) {
            t.await(operation.at(Stage.WAITING_FOR_MEMORY, 0));
        } else {
            t.act(new Action.OpenGuest());
            t.abort("the primary was lost before the guest's memory had arrived");
        }
    }

    private static void store(PairTransition t, Swapping operation) {
        switch (operation.kind()) {
            case WITH_MEMORY -> {}
            case ORDERED, LOCAL -> {
                t.node.guestsBlocked = false;
                if (t.node.standby == Standby.READY) {
                    StandbyGuest.discard(t, "a checkpoint without memory has changed the disk");
                }
            }
            case END_OF_RESYNC -> SecondarySide.evictGuests(t, "the end of a resync");
            case LAST -> SecondarySide.evictGuests(t, "the primary's last checkpoint");
        }
        DurableRecord record = t.record().at(operation.epoch());
        if (operation.kind() != Kind.LOCAL) {
            record = record.as(Standing.FOLLOWING)
                    .withVolatileBuffers(t.settings.volatileBuffers() || t.node.mode == Mode.SYNC);
        }
        t.await(operation.at(Stage.STORING, t.store(operation.kind() == Kind.LAST ? record.closed() : record)));
    }

    private static void swap(PairTransition t, Swapping operation) {
        t.act(t.node.mode == Mode.SYNC ? new Action.StopSaving() : new Action.SwapBuffers());
        t.act(new Action.OpenGuest());
        t.node.guestWrote = false;
        t.node.hasPreSyncSnapshot = false;

        t.idle();
        switch (operation.kind()) {
            case ORDERED, WITH_MEMORY, END_OF_RESYNC -> SecondarySession.updateState(t, "the resync is complete");
            case LAST -> t.become(State.WAITING, "the session has ended cleanly");
            case LOCAL -> {}
        }
        t.accept(operation.requester(), new Message.Checkpointed(operation.epoch()));
    }
}
