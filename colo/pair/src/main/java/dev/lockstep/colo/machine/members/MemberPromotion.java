package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Advice;
import dev.lockstep.colo.machine.DiskContent;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.WriteLoss;
import dev.lockstep.colo.machine.core.PeerState;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.members.MemberOperation.Promoting;
import dev.lockstep.colo.machine.members.MemberOperation.Promoting.Plan;
import dev.lockstep.colo.machine.members.MemberOperation.Promoting.Stage;
import java.util.Optional;

/// Turns a member that has claimed the primary role into the primary.
///
/// The member closes its session and waits out the old primary's read lease. Its new generation is durable before it
/// joins the other members.
final class MemberPromotion {
    private MemberPromotion() {}

    /// Whether the arbiter has granted the claim of a member that is not the primary yet.
    static boolean isGranted(MemberState node) {
        return node.operation instanceof Promoting operation && operation.stage() != Stage.CLAIMING;
    }

    /// Advances a promotion, and returns whether the event belonged to it.
    static boolean handle(MemberTransition t, Event event) {
        if (!(t.node.operation instanceof Promoting operation)) {
            return false;
        }
        if (operation.stage() == Stage.WAITING_FOR_LEASE && event instanceof Event.Clock) {
            fenced(t, operation);
        }
        if (!event.ends(operation.ticket())) {
            return false;
        }
        if (operation.stage() != Stage.CLAIMING && event instanceof Event.Failed failed) {
            t.report("failover: " + failed.reason());
            t.act(new Action.OpenGuest());
            t.abort(failed.reason());
            return true;
        }
        switch (operation.stage()) {
            case CLAIMING -> claimed(t, operation, event);
            case FENCING, WAITING_FOR_LEASE -> fenced(t, operation);
            case DRAINING -> t.node.operation = operation.at(Stage.STORING, store(t, operation.plan()));
            case STORING -> {
                operation.plan().trigger().promote(t, "failover to the latest write");
                t.accept(operation.requester());
                MemberPrimary.begin(t);
            }
        }
        return true;
    }

    /// The previous process of this member may have confirmed a heartbeat, so the wait does not depend on a session.
    private static void fenced(MemberTransition t, Promoting operation) {
        t.node.operation =
                !operation.plan().force() && operation.plan().trigger().waitsForLease(t)
                        ? operation.at(Stage.WAITING_FOR_LEASE, 0)
                        : operation.at(Stage.DRAINING, t.drain(Optional.empty()));
    }

    private static void claimed(MemberTransition t, Promoting operation, Event outcome) {
        Recording.Proposal claim = t.node.recording.proposal.orElseThrow();
        if (outcome instanceof Event.MembershipReplaced(long _, Optional<Membership> stored)) {
            if (t.node.record.isEmpty()) {
                stored.filter(claim.next()::equals).ifPresent(it -> MembershipUpdates.adopt(t, it));
            } else {
                MembershipUpdates.observe(t, stored);
            }
            if (t.node.membership.equals(Optional.of(claim.next()))) {
                t.node.operation = operation.at(Stage.FENCING, MemberSecondary.fence(t, "promotion"));
                return;
            }
        }
        Optional<String> fault = outcome.failure()
                .or(() -> t.node.recording.regression.map(
                        _ -> "etcd was restored or has lost data, so every member that was in sync must answer"
                                + Advice.FORCE_HINT));
        fault.ifPresent(reason -> t.report("cannot take the primary role: " + reason));
        t.node.recording.proposal = fault.map(_ -> new Recording.Proposal(
                claim.next(), claim.history(), PeerState.Attempt.refusedAt(t.nanos), Requester.SELF));
        String remedy =
                outcome instanceof Event.Failed ? "; correct that, check `lockstep colo status`, and try again" : "";
        t.abort(fault.map(it -> it + remedy)
                .orElse("the membership record has changed meanwhile; see `lockstep colo status`, and try again"));
    }

    /// Stores the record of the new primary, and returns the ticket.
    private static long store(MemberTransition t, Plan plan) {
        Identity identity = t.node.record.isEmpty()
                ? t.node.recording.proposal.orElseThrow().history()
                : plan.force()
                        ? t.branchByForce(plan.losesWrites() ? WriteLoss.ANY.mark(t.random()) : t.random())
                        : t.branch(t.random());
        t.node.content = DiskContent.OWN;
        t.node.stamp = Math.max(1, t.node.stamp);
        DurableRecord next = new DurableRecord(Standing.PAIRED, identity, true, t.settings.volatileBuffers());
        return Sweep.last(t.node) == Sweep.NONE ? Sweep.storeMarkingAll(t, next, 0) : t.store(next);
    }
}
