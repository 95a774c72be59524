package dev.lockstep.colo.machine.pair;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Advice;
import dev.lockstep.colo.machine.Claim;
import dev.lockstep.colo.machine.DiskContent;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Standby;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.machine.WriteLoss;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.core.Trigger;
import dev.lockstep.colo.machine.pair.PairOperation.Promoting;
import dev.lockstep.colo.machine.pair.PairOperation.Promoting.Plan;
import dev.lockstep.colo.machine.pair.PairOperation.Promoting.Stage;
import java.util.Optional;

/// Turns a secondary into the primary.
///
/// The new generation is durable before the guest's first write reaches the disk, so the old primary
/// cannot join with its history when it returns.
public final class Promotion {
    private Promotion() {}

    /// Begins a failover that an operator has ordered.
    static void begin(PairTransition t, Requester requester, Order.Failover order) {

        Optional<String> refusal = refusal(t.node, order);
        if (refusal.isPresent()) {
            t.reject(requester, refusal.get());
            return;
        }
        // Without an arbiter, a primary that lost this node may have continued alone. Its clients detect that by the
        // generation.
        boolean loses = order.to() == FailoverTo.CHECKPOINT
                || (t.node.record.isPresent()
                        && dataObstacle(t.node, order.to()).isPresent());
        Plan plan = new Plan(order.to(), Trigger.OPERATOR, order.force(), loses);
        start(t, requester, plan, order.force() ? Claim.Terms.IN_ANY_CASE : Claim.Terms.UNLESS_TAKEN);
    }

    /// Promotes the only copy: a new disk or a former primary, whose peer has no record.
    static void promoteOnlyCopy(PairTransition t, Requester requester) {
        start(t, requester, new Plan(FailoverTo.LATEST, Trigger.NEGOTIATION, false, false), Claim.Terms.UNLESS_TAKEN);
    }

    /// Promotes a former primary whose peer can no longer be promoted from their shared history.
    static void resumeRole(PairTransition t) {
        start(
                t,
                Requester.SELF,
                new Plan(FailoverTo.LATEST, Trigger.NEGOTIATION, true, false),
                Claim.Terms.IN_ANY_CASE);
    }

    /// Promotes a former primary whose peer is unreachable, if the arbiter agrees.
    static void claimRole(PairTransition t) {
        if (refusal(t.node, FailoverTo.LATEST).isEmpty()) {
            start(
                    t,
                    Requester.SELF,
                    new Plan(FailoverTo.LATEST, Trigger.NEGOTIATION, false, false),
                    Claim.Terms.UNLESS_TAKEN);
        }
    }

    /// Asks the arbiter for the primary role if the primary is silent and this node has every acknowledged write.
    static void replaceSilentPrimary(PairTransition t, Claim.Terms terms) {
        if (!t.settings.arbitrated()
                || !t.node.isIdle()
                || t.node.restarted
                || t.silentNanos() <= t.settings.heartbeatTimeoutNanos()) {
            return;
        }
        Plan plan = automatic(t, terms == Claim.Terms.IF_PRIMARY_HAS_LEFT ? Trigger.STOP : Trigger.SILENCE);
        if (refusal(t.node, plan.to()).isEmpty()) {
            start(t, Requester.SELF, plan, terms);
        }
    }

    /// Takes the role from a primary that has stopped serving.
    static void takeOver(PairTransition t, Requester requester, Message.TakeOver request) {
        boolean current = t.node.record
                .filter(it -> it.standing() == Standing.FOLLOWING && it.epoch() <= request.epoch())
                .filter(it -> it.identity().generation().equals(request.generation()))
                .isPresent();
        if (!current) {
            t.reject(requester, "the secondary's disk is not up to date");
            return;
        }
        boolean clean = request.clean() && !t.record().open();
        Trigger handover = t.record().open() ? Trigger.HANDOVER : Trigger.STOP;
        Plan plan = automatic(t, clean ? Trigger.SWITCHOVER : handover);
        // After an unclean handover no other node can serve, and a failed write has lost nothing that was acknowledged.
        boolean needsWorkingDisk = plan.trigger() != Trigger.HANDOVER || t.settings.supervised();
        Optional<String> obstacle =
                dataObstacle(t.node, plan.to(), needsWorkingDisk).or(() -> checkpointObstacle(t.node, plan.to()));
        if (obstacle.isPresent()) {
            t.reject(requester, obstacle.get());
            return;
        }
        start(t, requester, plan, Claim.Terms.UNLESS_TAKEN);
    }

    private static Plan automatic(PairTransition t, Trigger trigger) {
        // After a clean end of the session the checkpoint is the latest write.
        FailoverTo to = t.record().open() || t.node.guestWrote || t.settings.supervised()
                ? t.node.automaticTarget()
                : FailoverTo.LATEST;
        Trigger actual = trigger == Trigger.SWITCHOVER && to == FailoverTo.CHECKPOINT ? Trigger.HANDOVER : trigger;
        return new Plan(to, actual, false, to == FailoverTo.CHECKPOINT);
    }

    private static void start(PairTransition t, Requester requester, Plan plan, Claim.Terms terms) {
        Promoting operation = new Promoting(Stage.CLAIMING, 0, requester, plan);
        if (t.settings.arbitrated() && t.node.record.isPresent()) {
            t.await(operation.at(Stage.CLAIMING, t.claim(terms)));
        } else {
            fence(t, operation);
        }
    }

    /// Begins, or begins again, to commit the buffers of a failover whose record is stored.
    ///
    /// A crash before the end loses volatile buffers, so an operator then gets the answer only at the end.
    /// A peer that hands over would time out.
    static void commit(PairTransition t, Requester requester) {
        boolean waits = t.settings.volatileBuffers() && requester instanceof Requester.Operator;
        if (!waits) {
            t.accept(requester);
        }
        Plan plan = new Plan(FailoverTo.CHECKPOINT, Trigger.OPERATOR, false, true);
        t.await(new Promoting(Stage.COMMITTING, t.start(Action.Commit::new), waits ? requester : Requester.SELF, plan));
    }

    /// Advances a promotion, and returns whether the event belonged to it.
    static boolean handle(PairTransition t, Event event) {
        if (!(t.node.operation instanceof Promoting operation)) {
            return false;
        }
        if (operation.stage() == Stage.WAITING_FOR_LEASE && event instanceof Event.Clock) {
            fenced(t, operation);
            return false;
        }
        if (!event.ends(operation.ticket())) {
            return false;
        }
        if (event instanceof Event.Failed failed && !isHarmless(operation)) {
            failed(t, operation, failed);
            return true;
        }
        switch (operation.stage()) {
            case CLAIMING -> fence(t, operation);
            case FENCING, WAITING_FOR_LEASE -> fenced(t, operation);
            case DRAINING -> drained(t, operation);
            case STORING -> promoted(t, operation);
            case COMMITTING -> {
                t.node.diskFailure = Optional.empty();
                t.await(operation.at(Stage.SETTLING, t.store(t.record().as(Standing.PROMOTED))));
            }
            case SETTLING -> {
                t.act(new Action.DropBuffers());
                t.node.error = Optional.empty();
                t.accept(operation.requester());
                serveAlone(t, "buffers committed");
            }
        }
        return true;
    }

    /// Whether a failure can be ignored: the session's writes could not be flushed, and a failover to
    /// the checkpoint drops them anyway.
    private static boolean isHarmless(Promoting operation) {
        return operation.stage() == Stage.FENCING && operation.plan().to() == FailoverTo.CHECKPOINT;
    }

    /// Continues a promotion that the arbiter has granted, or that needs no grant.
    private static void fence(PairTransition t, Promoting operation) {
        t.await(operation.at(Stage.FENCING, SecondarySide.fence(t, "promotion")));
    }

    private static void fenced(PairTransition t, Promoting operation) {
        Plan plan = operation.plan();
        boolean primaryMayRead = !plan.force()
                && plan.trigger().waitsForLease(t)
                && (t.peer.everHeard || t.node.formerLeaseNanos > 0)
                && t.record().open();
        if (primaryMayRead) {
            t.await(operation.at(Stage.WAITING_FOR_LEASE, 0));
        } else if (plan.to() == FailoverTo.CHECKPOINT) {
            branch(t, operation, Standing.FAILING_OVER);
        } else {
            t.await(operation.at(Stage.DRAINING, t.drain(Optional.empty())));
        }
    }

    private static void drained(PairTransition t, Promoting operation) {
        // A supervised node has no guest by now, so nothing depends on those writes.
        if (t.node.guestWrote && !operation.plan().force() && !t.settings.supervised()) {
            t.act(new Action.OpenGuest());
            t.abort("this node's guest has written since the checkpoint, and a failover to the latest write would drop"
                    + " those writes; fail over to the checkpoint, or pass --force");
            return;
        }

        branch(
                t,
                operation,
                switch (operation.plan().trigger()) {
                    // The node stays paired, so that no write is acknowledged without the old primary.
                    case SWITCHOVER -> Standing.PAIRED;
                    case NEGOTIATION -> Standing.ALONE;
                    case OPERATOR, SILENCE, HANDOVER, STOP -> Standing.PROMOTED;
                });
    }

    /// Whether the two disks differ only in what each node's write-intent bitmap records.
    private static boolean wasInSyncWithPeer(DurableRecord record) {
        return switch (record.standing()) {
            case FOLLOWING, STALE -> true;
            case PAIRED -> !record.open();
            case CHECKPOINTING, ALONE, PROMOTED, FAILING_OVER, INCONSISTENT -> false;
        };
    }

    private static void branch(PairTransition t, Promoting operation, Standing standing) {
        if (t.node.isDiskUnchanged()
                && t.node.record.filter(Promotion::wasInSyncWithPeer).isPresent()) {
            t.node.lastSynced = Optional.of(t.record().identity().generation());
        }
        if (t.node.diskIdentity == DiskIdentity.CHANGED && operation.plan().force()) {
            t.node.diskIdentity = DiskIdentity.SAME;
        }
        if (t.node.record.isEmpty()
                || (operation.plan().force() && operation.plan().trigger() == Trigger.OPERATOR)) {
            t.node.content = DiskContent.OWN;
        }
        Identity identity = t.branch(operation.plan().losesWrites() ? WriteLoss.ANY.mark(t.random()) : t.random());
        if (standing == Standing.PAIRED) {
            identity = identity.at(identity.epoch() + 1);
        }
        DurableRecord next = new DurableRecord(standing, identity, true, t.settings.volatileBuffers());
        t.await(operation.at(Stage.STORING, t.store(next)));
    }

    private static void promoted(PairTransition t, Promoting operation) {
        Plan plan = operation.plan();
        String target =
                plan.to() == FailoverTo.CHECKPOINT ? "failover to the checkpoint" : "failover to the latest write";
        plan.trigger().promote(t, target);

        if (plan.to() == FailoverTo.CHECKPOINT) {
            t.become(State.FAILING_OVER, target);
            commit(t, operation.requester());
            return;
        }
        t.accept(operation.requester());
        if (plan.trigger() == Trigger.SWITCHOVER) {
            t.act(new Action.DropBuffers());
            t.act(new Action.ShutGuest());
            Joining.begin(t, PairOperation.Joining.Purpose.TAKEOVER, Requester.SELF, SyncMode.NONE);
        } else {
            t.act(new Action.DropBuffers());
            t.act(new Action.OpenGuest());
            t.become(State.FAILING_OVER, target);
            serveAlone(t, "there are no buffers to commit");
        }
    }

    private static void serveAlone(PairTransition t, String reason) {
        t.become(State.DEGRADED, reason);
        t.idle();
        PrimarySide.seekPeerIfRejoining(t);
    }

    private static void failed(PairTransition t, Promoting operation, Event.Failed failed) {
        if (operation.stage() == Stage.CLAIMING) {
            unclaimed(t, operation, failed);
        } else if (operation.stage() == Stage.COMMITTING) {
            t.warnOnce("failover: " + failed.reason());
            t.abort("this node is the primary now, but cannot commit its buffers to the disk: " + failed.reason()
                    + ". It retries. Remove the cause, and do not stop the node before its state is degraded");
        } else {
            t.report("failover: " + failed.reason());
            t.act(new Action.OpenGuest());
            t.abort(failed.reason());
        }
    }

    private static void unclaimed(PairTransition t, Promoting operation, Event.Failed failed) {
        if (operation.plan().force()) {
            fence(t, operation);
            return;
        }
        t.abort(failed.reason() + (operation.plan().trigger() == Trigger.OPERATOR ? Advice.FORCE_HINT : ""));
        boolean automatic = operation.plan().trigger() == Trigger.SILENCE
                || (operation.plan().trigger() == Trigger.STOP
                        && operation.requester().equals(Requester.SELF));
        if (failed.source() == Event.FailureSource.PEER_PROMOTED && automatic) {
            SecondarySide.outdate(t, Requester.SELF);
        }
    }

    /// Returns why a secondary rejects a failover.
    public static Optional<String> refusal(PairState node, Order.Failover order) {
        return order.force() ? checkpointObstacle(node, order.to()) : refusal(node, order.to());
    }

    /// Returns why a secondary rejects a failover that is not forced.
    private static Optional<String> refusal(PairState node, FailoverTo to) {
        Optional<String> obstacle = node.isConnected()
                ? Optional.of("the primary is still connected"
                        + node.policy().remedies(node).connectedPrimary())
                : dataObstacle(node, to).or(() -> PeerLoss.doubt(node, to));
        return obstacle.map(reason -> reason + Advice.FORCE_HINT).or(() -> checkpointObstacle(node, to));
    }

    private static Optional<String> checkpointObstacle(PairState node, FailoverTo to) {
        if (to == FailoverTo.LATEST || node.hasCheckpoint()) {
            return StandbyGuest.obstacle(node, to);
        }
        return Optional.of(
                node.mode == Mode.SYNC
                        ? "there is no checkpoint in sync mode; pass --to latest"
                        : "this node has no checkpoint; `--to latest --force` serves its disk as it is");
    }

    /// Returns why the node's disk may not hold what a failover promises.
    static Optional<String> dataObstacle(PairState node, FailoverTo to) {
        return dataObstacle(node, to, true);
    }

    private static Optional<String> dataObstacle(PairState node, FailoverTo to, boolean needsWorkingDisk) {
        if (node.record.isEmpty()) {
            return Optional.of("this node was never in sync with a primary");
        }
        if (node.diskIdentity == DiskIdentity.CHANGED || node.damaged) {
            return Optional.of("this node's disk was replaced or modified since it was last in sync");
        }
        if (node.content.looksBlank()) {
            return Optional.of(PairAdvice.BLANK_DISK);
        }
        boolean latest = to == FailoverTo.LATEST;
        if (!latest && node.settings.supervised() && node.standby == Standby.NONE) {
            return Optional.of(
                    "there is no standby guest at the checkpoint, and `lockstep vm failover` keeps the later writes");
        }
        if (needsWorkingDisk && node.diskFailure.isPresent() && (latest || node.settings.arbitrated())) {
            return Optional.of("this node's disk has failed");
        }
        boolean fromCheckpoint = !latest && node.hasCheckpoint();
        return Optional.ofNullable(
                switch (node.record.get().standing()) {
                    // Durable buffers hold the checkpoint, however often the node has restarted.
                    case FOLLOWING ->
                        fromCheckpoint
                                ? null
                                : node.restarted
                                        ? "this node restarted during a session, so it may lack writes that the primary acknowledged"
                                        : node.lostUnflushedWrites
                                                ? "this node's disk failed a flush, so it may lack writes that the primary acknowledged"
                                                : null;
                    case STALE -> "this node is outdated: the primary has continued without it";
                    case INCONSISTENT ->
                        fromCheckpoint
                                ? "this node's disk is inconsistent, and it was outdated before the resync began"
                                : "this node's disk is inconsistent";
                    // The arbiter knows whether the peer has been promoted since.
                    case PAIRED, CHECKPOINTING, ALONE, PROMOTED, FAILING_OVER ->
                        latest
                                        && node.settings.arbitrated()
                                        && node.knowsDisk()
                                        && node.record.get().isShared()
                                ? null
                                : "this node was last used as the primary, and its peer may have been promoted since";
                });
    }
}
