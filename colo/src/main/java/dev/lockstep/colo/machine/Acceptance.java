package dev.lockstep.colo.machine;

import dev.lockstep.colo.machine.Operation.Accepting;
import dev.lockstep.colo.machine.Operation.Accepting.Stage;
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

    static void begin(Transition t, Requester requester, Message.Join join) {
        Optional<Refusal> refusal = refusal(t, join);
        if (refusal.isPresent()) {
            t.reject(requester, refusal.get());
            return;
        }
        StandbyGuest.discard(t, "a new session begins");
        boolean full = overwrites(join);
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
        t.node.operation = new Accepting(
                Stage.FENCING, SecondarySide.fence(t, "a new session begins"), requester, join, next, fresh, snapshot);
    }

    /// Whether the disk is inconsistent until the session's resync has ended.
    private static boolean overwrites(Message.Join join) {
        return join.sync() == SyncMode.FULL
                && join.admission().filter(Message.Admission::survivor).isEmpty();
    }

    private static boolean isConsistent(ReplicaState node) {
        return node.diskIdentity != DiskIdentity.CHANGED
                && node.record
                        .filter(it -> it.standing() != Standing.INCONSISTENT && it.standing() != Standing.FAILING_OVER)
                        .isPresent();
    }

    private static Optional<Refusal> refusal(Transition t, Message.Join join) {
        if (t.node.diskFailure.isPresent()) {
            return Optional.of(new Refusal(
                    Refusal.Code.DISK_FAILED,
                    "the secondary's disk has failed: "
                            + t.node.diskFailure.get().reason()));
        }
        if (!join.incarnation().equals(t.node.incarnation)) {
            return Optional.of(Refusal.of("the secondary has restarted since it sent its record"));
        }
        if (t.node.hasMembers() || join.admission().isPresent()) {
            return memberRefusal(t, join).map(Refusal::of);
        }
        if (t.peer.connected) {
            return Optional.of(Refusal.of("the secondary is still connected to a primary"));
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

    /// The membership record decides whether the sender is the primary, so histories are not compared.
    private static Optional<String> memberRefusal(Transition t, Message.Join join) {
        if (join.admission().isEmpty()) {
            return Optional.of("this node belongs to a volume with members, and the primary runs a pair");
        }
        Message.Admission admission = join.admission().get();
        if (!t.node.hasMembers() || !t.node.name.equals(Optional.of(admission.member()))) {
            return Optional.of("the node at the address of %s is %s; correct --node there, or the member's address"
                    .formatted(
                            admission.member(),
                            t.node.name.filter(_ -> t.node.hasMembers()).orElse("the node of a pair")));
        }
        if (t.node.record.isPresent()
                && (join.identity().epoch() <= t.node.epoch()
                        || t.record().identity().descendsFrom(join.identity()))) {
            return Optional.of("the secondary has been through this session already");
        }
        if (isForeign(t, join)) {
            return Optional.of(
                            "its disk belongs to another volume; to overwrite it, run `lockstep colo resync --force`")
                    .filter(_ -> !join.force() && !t.node.allowOverwrite);
        }
        if (t.node.membership
                .filter(known -> known.version() > admission.membership().version()
                        && !known.primary().equals(admission.membership().primary()))
                .isPresent()) {
            return Optional.of("the secondary knows of a newer primary");
        }
        return Optional.of("the secondary may lack acknowledged writes")
                .filter(_ -> admission.survivor() && !Election.hasAllWrites(t.node));
    }

    private static boolean isForeign(Transition t, Message.Join join) {
        return t.node.record
                .filter(it -> !it.identity().pair().equals(join.identity().pair()))
                .isPresent();
    }

    /// Stores the record of a member's session. Its marks are kept only if they cover every difference from the
    /// primary.
    private static long storeAsMember(Transition t, Accepting operation, Message.Admission admission) {
        boolean keepsMarks = !isForeign(t, operation.join())
                && !admission.membership().newcomers().contains(admission.member())
                && Sweep.isInStep(t.node, admission.sweep());
        if (isForeign(t, operation.join())
                || t.node.membership
                        .filter(it -> it.version() > admission.membership().version())
                        .isEmpty()) {
            MembershipUpdates.adopt(t, admission.membership());
        }
        return keepsMarks ? t.store(operation.next()) : Sweep.storeMarkingAll(t, operation.next(), admission.sweep());
    }

    private static boolean movesForward(Identity ours, Identity joined) {
        // Local checkpoints may have come between the primary's query and its join.
        if (ours.descendsFrom(joined) || joined.epoch() < ours.epoch()) {
            return false;
        }
        return !ours.contains(joined) || joined.epoch() > ours.epoch();
    }

    static void advance(Transition t, Accepting operation) {
        switch (operation.stage()) {
            case FENCING -> t.node.operation = operation.at(Stage.DRAINING, t.drain(operation.fresh()));
            case DRAINING -> {
                // A resync that keeps the checkpoint changes nothing that a guest sees.
                if (!operation.snapshot() || operation.fresh().isPresent()) {
                    SecondarySide.evictGuests(t, "a new session");
                }
                t.node.hasPreSyncSnapshot = operation.snapshot();
                if (operation.next().standing() == Standing.FOLLOWING) {
                    t.node.diskIdentity = DiskIdentity.SAME;
                }
                Optional<Message.Admission> admission = operation.join().admission();
                if (admission.isEmpty()) {
                    t.peer.lastSynced = Optional.empty();
                }
                t.node.operation = operation.at(
                        Stage.STORING,
                        admission.isPresent()
                                ? storeAsMember(t, operation, admission.get())
                                : t.store(operation.next()));
            }
            case STORING -> {
                if (t.node.knowsDisk()) {
                    open(t, operation);
                } else {
                    // The record is inconsistent now, which is true of any disk. Naming this one lets the resync
                    // resume.
                    t.node.diskIdentity = DiskIdentity.SAME;
                    t.node.operation = operation.at(Stage.STORING, t.store(operation.next()));
                }
            }
        }
    }

    private static void open(Transition t, Accepting operation) {
        Nonce session = operation.join().session();
        boolean full = operation.join().sync() == SyncMode.FULL;
        t.node.reconciling = full && !overwrites(operation.join());
        t.node.restarted = false;
        t.node.lostUnflushedWrites = false;
        t.node.unmarkedLoss = WriteLoss.NONE;
        t.node.allowOverwrite = false;
        t.node.hadGuest = t.node.hasClients && !t.node.guestsBlocked;
        t.node.error = Optional.empty();
        t.peer.session = Optional.of(session);
        t.peer.splitBrain = false;
        t.heard();
        if (operation.fresh().isPresent()) {
            t.node.guestWrote = false;
            t.act(new Action.SwapBuffers());
        }
        t.act(new Action.OpenTarget(
                session, operation.snapshot() || operation.fresh().isPresent()));
        t.act(new Action.OpenGuest());
        t.become(full ? State.SYNCING : State.RUNNING, full ? "resync from the primary" : "connected");
        t.accept(operation.requester(), new Message.Joined(session));
        t.idle();
    }
}
