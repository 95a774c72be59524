package dev.lockstep.colo.machine.pair;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Advice;
import dev.lockstep.colo.machine.DiskContent;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.JoinDecision;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.RoleChange;
import dev.lockstep.colo.machine.Standby;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.StartDecision;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.machine.core.FillRule;
import dev.lockstep.colo.machine.core.PeerState;
import dev.lockstep.colo.machine.core.Requester;
import java.util.Optional;

/// Decides the roles of two nodes that choose them automatically, from what both have stored.
///
/// Such a node starts as a secondary unless it last served alone. If it was the primary, it takes the role
/// again once its peer has agreed, or the arbiter has. The peer agrees by accepting a session or by storing
/// that it is outdated; after either it cannot be promoted from the old history.
///
/// The answer to a probe can be out of date when it arrives: the peer may have been promoted since, or may have joined
/// this node. A probe runs beside any operation, so its answer is used only if this node is still undecided or new.
/// It also only selects the next request, which the peer checks against the record that it has then. The exception is a
/// peer without a record or with an inconsistent disk, which has no history to be promoted from.
///
/// Both nodes of a new pair may be promoted at the same time. Each asks for the other's record first, and rejects that
/// question while its own is in flight, so at most one finds a new peer.
final class RoleNegotiation {
    private RoleNegotiation() {}

    /// Handles the replies of role negotiation and the first promotion of a pair, and returns whether the event was
    /// one.
    static boolean handle(PairTransition t, Event event) {
        boolean awaitsFirstRole = t.node.record.isEmpty() && t.node.isIdle();
        if (awaitsFirstRole
                && event instanceof Event.OperatorCommand(long request, Order.Failover order)
                && !order.force()) {
            beginFirstPromotion(t, new Requester.Operator(request));
            return true;
        }
        if (event.ends(t.peer.probe.call())) {
            t.peer.probeEnded(t.nanos);
            if (isUndecided(t)) {
                t.peer.answer = PeerState.Answer.of(event, t.nanos).filter(RoleNegotiation::isOfNewNode);
                probed(t, event);
            } else if (t.node.isNew()) {
                t.peer.answer = PeerState.Answer.of(event, t.nanos).or(() -> t.peer.answer);
                leaveRoleToOnlyCopy(t, event);
            }
            return true;
        }
        if (!(t.node.operation instanceof PairOperation.Negotiating operation) || !event.ends(operation.ticket())) {
            return false;
        }
        t.idle();
        switch (operation.stage()) {
            case CONFIRMING -> confirmed(t, event);
            case OUTDATING -> {
                if (event instanceof Event.Replied && t.node.diskFailure.isEmpty()) {
                    Promotion.resumeRole(t);
                }
            }
            case FOUNDING -> found(t, operation.requester(), event);
        }
        return true;
    }

    private static boolean isOfNewNode(PeerState.Answer answer) {
        return answer.known().filter(it -> it.record().isEmpty()).isPresent();
    }

    /// Whether a former primary has found that its peer has no record.
    static boolean hasNewPeer(PairState node) {
        return node.wasPrimary()
                && node.peer.answer.filter(RoleNegotiation::isOfNewNode).isPresent();
    }

    /// Asks the secondary of a cleanly stopped pair to take over, because this blank node has replaced its primary.
    private static void leaveRoleToOnlyCopy(PairTransition t, Event outcome) {
        if (!t.node.content.looksBlank() || t.peer.handover.isPresent()) {
            return;
        }
        if (outcome instanceof Event.Replied(long _, Message.Known known)
                && known.details().upToDate()) {
            known.record()
                    .filter(it -> it.standing() == Standing.FOLLOWING && !it.open())
                    .ifPresent(it -> PairDemotion.requestTakeOver(t, Requester.SELF, Message.TakeOver.from(it)));
        }
    }

    /// Whether a secondary without a session may have to take the primary role or to hand it over.
    private static boolean isUndecided(PairTransition t) {
        if (t.node.role != Role.SECONDARY || t.peer.session.isPresent()) {
            return false;
        }
        boolean isFree = t.node.isIdle() && t.peer.handover.isEmpty() && t.node.standby == Standby.NONE;
        boolean isOutdated =
                t.node.record.filter(it -> it.standing() == Standing.STALE).isPresent();
        return isFree && (t.node.wasPrimary() || isOutdated);
    }

    /// Asks for the peer's record, if that is due.
    static void probe(PairTransition t) {
        boolean needsAnswer = isUndecided(t) || t.node.isNew();
        if (needsAnswer && t.peer.probe.isDue(t.nanos, Timing.PROBE_NANOS)) {
            Message.Query query = Message.Query.RECORD_ONLY;
            boolean mayResume = t.node.wasPrimary();
            long call = t.send(mayResume ? query.comparing(t.node.content) : query);
            t.peer.probeSent(call, t.nanos);
        }
    }

    private static void probed(PairTransition t, Event outcome) {
        if (outcome instanceof Event.Replied(long _, Message.Known known)) {
            decide(t, known);
        } else if (outcome instanceof Event.Refused(long _, Refusal refusal) && refusal.code() == Refusal.Code.OTHER) {
            t.report(refusal.reason());
        } else if (outcome instanceof Event.Unreachable) {
            t.node.joinRejection = Optional.empty();
            if (mayClaimRole(t)) {
                Promotion.claimRole(t);
            }
        }
    }

    /// Whether a former primary has waited long enough for its peer to ask the arbiter instead.
    private static boolean mayClaimRole(PairTransition t) {
        return t.settings.arbitrated() && t.node.wasPrimary() && t.silentNanos() > Timing.REJOIN_NANOS;
    }

    private static void decide(PairTransition t, Message.Known known) {
        DurableRecord ours = t.record();
        t.node.learnOwner(known.details().owner());
        if (CrashRecovery.wasRestored(t, known)
                && !t.node.allowOverwrite
                && t.node.diskIdentity != DiskIdentity.CHANGED) {
            t.report(CrashRecovery.RESTORED);
            t.node.distrustDisk();
            long _ = t.store(ours);
        }
        boolean unfit = ours.standing() == Standing.STALE || t.node.diskFailure.isPresent();
        boolean peerHasBetterCopy = unfit && CrashRecovery.isFollowedBy(t, known);
        if (peerHasBetterCopy || CrashRecovery.handsOver(t, known)) {
            PairDemotion.requestTakeOver(t, Requester.SELF, Message.TakeOver.from(ours));
            return;
        }
        boolean distrusted = t.node.diskIdentity == DiskIdentity.CHANGED && !t.node.allowOverwrite;
        if (unfit || distrusted) {
            return;
        }
        if (StartDecision.isBehind(ours, known.record())) {
            t.report("this disk is at an older checkpoint than the peer's, so it does not become the primary again;"
                    + " run `lockstep colo failover --to latest` on the peer");
        } else if (StartDecision.isPrimaryAgain(ours, known.record())) {
            // A node serves its own disk even if it may not fill the peer's.
            FillRule.obstacle(t.node, t.peer, known, "run `lockstep colo promote --to latest --force`")
                    .filter(_ -> t.node.content != DiskContent.OWN && !t.node.allowOverwrite)
                    .ifPresentOrElse(t::report, () -> resume(t, known));
        } else if (t.node.content == DiskContent.OWN && hasNoCopy(known)) {
            Promotion.promoteOnlyCopy(t, Requester.SELF);
        }
    }

    /// Whether the peer has lost its record, and with its disk any write that this node lacks.
    private static boolean hasNoCopy(Message.Known peer) {
        boolean mayBeOverwritten =
                peer.content().looksBlank() || peer.content() == DiskContent.EXPENDABLE || peer.allowOverwrite();
        return peer.record().isEmpty() && mayBeOverwritten;
    }

    private static void resume(PairTransition t, Message.Known known) {
        DurableRecord theirs = known.record().orElseThrow();
        // A client's writes would void the comparison of an unproven disk with the peer's.
        boolean keepsComparison = t.node.content != DiskContent.OWN && !t.node.resumeFailed;
        CrashRecovery.reportAbandonedCopy(t, known);
        // A peer that is one epoch ahead would be two ahead if this node crashed during the join.
        if (JoinDecision.resumes(t.record(), theirs)
                && theirs.epoch() <= t.record().epoch()
                && !t.node.resumeFailed) {
            Joining.begin(t, PairOperation.Joining.Purpose.RESUME, Requester.SELF, SyncMode.UNSPECIFIED);
        } else if (keepsComparison || CrashRecovery.joinsBeforeServing(t, known)) {
            Joining.begin(t, PairOperation.Joining.Purpose.RESUME, Requester.SELF, SyncMode.FULL);
        } else if (theirs.standing() == Standing.INCONSISTENT && !mayCompleteResync(t.record(), theirs)) {
            Promotion.resumeRole(t);
        } else {
            long call = t.send(new Message.PeerStale(t.branch(t.random())));
            t.await(new PairOperation.Negotiating(PairOperation.Negotiating.Stage.OUTDATING, call, Requester.SELF));
        }
    }

    /// Whether the peer's resync may still end.
    ///
    /// This node may have crashed after it sent the checkpoint that ends the resync, and that request can arrive
    /// after the peer has answered the probe. The peer would then be eligible for promotion although it has
    /// reported an inconsistent disk, so it must store that it is outdated before this node serves.
    private static boolean mayCompleteResync(DurableRecord ours, DurableRecord theirs) {
        return ours.standing() == Standing.CHECKPOINTING
                && ours.identity().generation().equals(theirs.identity().generation());
    }

    /// Holds the guest of a node that last served alone until it has tried to reach its peer. Its monitor
    /// listens already, so two nodes that start together find each other.
    static void confirmSolePrimary(PairTransition t) {
        t.act(new Action.ShutGuest());
        long call = t.send(new Message.PeerStale(t.record().identity()));
        t.await(new PairOperation.Negotiating(PairOperation.Negotiating.Stage.CONFIRMING, call, Requester.SELF));
    }

    private static void confirmed(PairTransition t, Event outcome) {
        if (outcome instanceof Event.Refused(long _, Refusal refusal) && refusal.isFromPrimary()) {
            PairDemotion.yieldInSplitBrain(
                    t, "split brain: this disk was written alone, and the peer serves its own disk as the primary");
            return;
        }
        t.act(new Action.RoleChanged(Role.PRIMARY, RoleChange.START, "this node served alone before it was stopped"));
        t.ready();
        if (!(outcome instanceof Event.Replied)) {
            PrimarySide.seekPeer(t);
        }
    }

    /// Begins the first promotion of a disk that was never in a pair.
    private static void beginFirstPromotion(PairTransition t, Requester requester) {
        long call = t.send(Message.Query.RECORD_ONLY.comparing(t.node.content));
        t.await(new PairOperation.Negotiating(PairOperation.Negotiating.Stage.FOUNDING, call, requester));
    }

    /// Whether the node has asked its peer for consent to the pair's first promotion.
    static boolean isNewPair(PairState node) {
        return node.operation instanceof PairOperation.Negotiating operation
                && operation.stage() == PairOperation.Negotiating.Stage.FOUNDING;
    }

    private static void found(PairTransition t, Requester requester, Event outcome) {
        if (outcome instanceof Event.Replied(long _, Message.Known known)
                && known.record().isEmpty()) {
            FillRule.promotionObstacle(t.node, t.peer, known)
                    .ifPresentOrElse(
                            reason -> t.reject(requester, reason), () -> Promotion.promoteOnlyCopy(t, requester));
        } else {
            t.reject(
                    requester,
                    "this disk was never in a pair, and the peer is not known to be new as well (%s)"
                                    .formatted(outcome.failure().orElse("its disk belongs to a pair"))
                            + Advice.FORCE_HINT);
        }
    }
}
