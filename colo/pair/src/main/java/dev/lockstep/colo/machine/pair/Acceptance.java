package dev.lockstep.colo.machine.pair;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.JoinDecision;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.Settings;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.core.SecondarySession;
import dev.lockstep.colo.machine.pair.PairOperation.Accepting;
import dev.lockstep.colo.machine.pair.PairOperation.Accepting.Stage;
import dev.lockstep.colo.machine.pair.PairState.Guest;
import java.util.Optional;

/// Begins a session, on the secondary's side.
///
/// The old session is closed and drained before anything is stored, and the new record is durable before
/// the target opens. A join must move forward: one that arrives late, with a generation or an epoch that
/// the node has already passed, is rejected even if it is forced.
///
/// During a resync the buffers keep the last consistent content: the checkpoint if there is one, or else
/// the disk as it was.
final class Acceptance {
    private Acceptance() {}

    static void begin(PairTransition t, Requester requester, Message.Join join) {
        Optional<Refusal> refusal = SecondarySession.refusal(t, join).or(() -> refusal(t, join));
        if (refusal.isPresent()) {
            t.reject(requester, refusal.get());
            return;
        }
        StandbyGuest.discard(t, "a new session begins");
        if (join.shrink().isPresent()) {
            SecondarySide.grow(t, requester, join.shrink().get());
            return;
        }
        boolean full = join.sync() == SyncMode.FULL;
        boolean hasCheckpoint = t.node.hasCheckpoint();
        boolean snapshot =
                full && t.settings.buffers() != Settings.Buffers.NONE && (hasCheckpoint || isConsistent(t.node));
        boolean saving = snapshot || (!full && t.node.mode != Mode.SYNC);
        DurableRecord next = new DurableRecord(
                full ? Standing.INCONSISTENT : Standing.FOLLOWING,
                join.identity(),
                true,
                t.settings.volatileBuffers() || !saving);
        Optional<Identity> fresh = snapshot
                ? Optional.of(t.record().identity()).filter(_ -> !hasCheckpoint)
                : Optional.of(join.identity()).filter(_ -> saving);
        t.await(new Accepting(
                Stage.FENCING, SecondarySide.fence(t, "a new session begins"), requester, join, next, fresh, snapshot));
    }

    private static boolean isConsistent(PairState node) {
        return node.diskIdentity != DiskIdentity.CHANGED
                && node.record
                        .filter(it -> it.standing() != Standing.INCONSISTENT && it.standing() != Standing.FAILING_OVER)
                        .isPresent();
    }

    private static Optional<Refusal> refusal(PairTransition t, Message.Join join) {
        if (join.admission().isPresent()) {
            return Optional.of(Refusal.of(
                    "the node at the address of %s is the node of a pair; correct --node there, or the member's address"
                            .formatted(join.admission().get().member())));
        }
        if (t.peer.connected) {
            return Optional.of(Refusal.of("the secondary is still connected to a primary"));
        }
        if (CrashRecovery.repeatsFailedCopy(t, join)) {
            return Optional.of(
                    new Refusal(Refusal.Code.DISK_FAILED, "the secondary's disk has failed during the copy"));
        }
        if (t.node.record.isPresent() && !movesForward(t.record().identity(), join.identity())) {
            return Optional.of(
                    new Refusal(Refusal.Code.SESSION_OVER, "the secondary has been through this session already"));
        }
        JoinDecision decision =
                JoinDecision.decide(join.before(), t.node.record, join.sync(), join.force() || t.node.allowOverwrite);
        return decision instanceof JoinDecision.Refuse refuse
                ? Optional.of(Refusal.of(refuse.reason()))
                : Optional.empty();
    }

    private static boolean movesForward(Identity ours, Identity joined) {
        // Local checkpoints may have come between the primary's query and its join.
        if (ours.descendsFrom(joined) || joined.epoch() < ours.epoch()) {
            return false;
        }
        return !ours.contains(joined) || joined.epoch() > ours.epoch();
    }

    static void advance(PairTransition t, Accepting operation) {
        switch (operation.stage()) {
            case FENCING -> t.await(operation.at(Stage.DRAINING, t.drain(operation.fresh())));
            case DRAINING -> {
                // The primary has this process's time-out, and has waited out the lease of any predecessor.
                t.node.formerLeaseNanos = 0;
                // A resync that keeps the checkpoint changes nothing that a guest sees.
                if (!operation.snapshot() || operation.fresh().isPresent()) {
                    SecondarySide.evictGuests(t, "a new session");
                }
                t.node.hasPreSyncSnapshot = operation.snapshot();
                if (operation.next().standing() == Standing.FOLLOWING) {
                    t.node.diskIdentity = DiskIdentity.SAME;
                }
                t.node.lastSynced = Optional.empty();
                t.node.stamp = 0;
                t.node.tampered = false;
                t.await(operation.at(Stage.STORING, t.store(operation.next())));
            }
            case STORING -> {
                if (t.node.knowsDisk()) {
                    open(t, operation);
                } else {
                    // The record is inconsistent now, which is true of any disk. Naming this one lets the resync
                    // resume.
                    t.node.diskIdentity = DiskIdentity.SAME;
                    t.await(operation.at(Stage.STORING, t.store(operation.next())));
                }
            }
        }
    }

    private static void open(PairTransition t, Accepting operation) {
        t.node.guest = t.node.hasClients && !t.node.guestsBlocked ? Guest.CONNECTED : Guest.NONE;
        t.node.splitBrain = false;
        t.node.primaryHolds = false;
        SecondarySession.clearLoss(t);
        if (operation.fresh().isPresent()) {
            t.node.guestWrote = false;
            t.act(new Action.SwapBuffers());
        }
        SecondarySession.open(
                t,
                operation.requester(),
                operation.join(),
                operation.snapshot() || operation.fresh().isPresent());
    }
}
