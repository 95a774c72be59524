package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.machine.WriteLoss;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.core.SecondarySession;
import dev.lockstep.colo.machine.members.MemberOperation.Accepting;
import dev.lockstep.colo.machine.members.MemberOperation.Accepting.Stage;
import java.util.Optional;

/// Begins a session, on the side of a member that is a secondary.
///
/// The old session is closed and drained before anything is stored, and the new record is durable before the target
/// opens.
final class MemberAcceptance {
    private MemberAcceptance() {}

    static void begin(MemberTransition t, Requester requester, Message.Join join) {
        Optional<Refusal> refusal =
                SecondarySession.refusal(t, join).or(() -> refusal(t, join).map(Refusal::of));
        if (refusal.isPresent()) {
            t.reject(requester, refusal.get());
            return;
        }
        if (join.shrink().isPresent()) {
            MemberSecondary.resize(t, requester, join.shrink().get());
            return;
        }
        DurableRecord next = new DurableRecord(
                overwrites(join) ? Standing.INCONSISTENT : Standing.FOLLOWING, join.identity(), true, true);
        t.node.operation =
                new Accepting(Stage.FENCING, MemberSecondary.fence(t, "a new session begins"), requester, join, next);
    }

    static void advance(MemberTransition t, Accepting operation) {
        switch (operation.stage()) {
            case FENCING -> t.node.operation = operation.at(Stage.DRAINING, t.drain(Optional.empty()));
            case DRAINING -> {
                // The primary has this process's time-out, and has waited out the lease of any predecessor.
                t.node.formerLeaseNanos = 0;
                if (operation.next().standing() == Standing.FOLLOWING) {
                    t.node.diskIdentity = DiskIdentity.SAME;
                    keepLoss(t, operation.join());
                } else {
                    t.node.stamp = 0;
                }
                t.node.operation = operation.at(
                        Stage.STORING,
                        store(t, operation, operation.join().admission().orElseThrow()));
            }
            case STORING -> {
                if (t.node.knowsDisk()) {
                    t.node.reconciling = operation.join().sync() == SyncMode.FULL && !overwrites(operation.join());
                    t.node.hasServed = true;
                    SecondarySession.open(t, operation.requester(), operation.join(), /* saving= */ false);
                } else {
                    // The record is inconsistent now, which is true of any disk. Naming this one lets the resync
                    // resume.
                    t.node.diskIdentity = DiskIdentity.SAME;
                    t.node.operation = operation.at(Stage.STORING, t.store(operation.next()));
                }
            }
        }
    }

    /// Remembers a loss of writes that the session's history does not show, until the resync has sent those writes.
    private static void keepLoss(MemberTransition t, Message.Join join) {
        if (t.node.record
                .filter(it -> Recency.hasOwnLoss(it.identity(), join.identity()))
                .isPresent()) {
            t.node.restarted = true;
            t.node.unmarkedLoss = t.node.unmarkedLoss.max(WriteLoss.UNFLUSHED);
        }
    }

    /// Whether the disk is inconsistent until the session's resync has ended.
    private static boolean overwrites(Message.Join join) {
        return join.sync() == SyncMode.FULL
                && join.admission()
                        .filter(it -> it.survivor() || it.restarted())
                        .isEmpty();
    }

    /// The membership record decides whether the sender is the primary, so histories are not compared.
    private static Optional<String> refusal(MemberTransition t, Message.Join join) {
        if (join.admission().isEmpty()) {
            return Optional.of("this node belongs to a volume with members, and the primary runs a pair");
        }
        Message.Admission admission = join.admission().get();
        if (!t.node.name.equals(Optional.of(admission.member()))) {
            return Optional.of("the node at the address of %s is %s; correct --node there, or the member's address"
                    .formatted(admission.member(), t.name()));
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
                .filter(_ -> admission.survivor()
                        ? !Election.hasAllWrites(t.node)
                        : admission.restarted() && !Election.hasFlushedWrites(t.node));
    }

    private static boolean isForeign(MemberTransition t, Message.Join join) {
        return t.node.record
                .filter(it -> !it.identity().pair().equals(join.identity().pair()))
                .isPresent();
    }

    /// Stores the record of a member's session. Its marks are kept only if they cover every difference from the
    /// primary.
    private static long store(MemberTransition t, Accepting operation, Message.Admission admission) {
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

    /// Stores that a restarted member is inconsistent, if the primary has continued without it before the end of its
    /// resync. It then receives writes that may depend on ones that it has lost.
    static void giveUpIfRemoved(MemberTransition t) {
        if (t.node.reconciling && t.node.isIdle() && !Election.hasAllWrites(t.node) && !Election.isInSet(t.node)) {
            t.node.reconciling = false;
            long _ = t.store(t.record().as(Standing.INCONSISTENT));
            SecondarySession.updateState(t, "the primary has continued without this member");
        }
    }
}
