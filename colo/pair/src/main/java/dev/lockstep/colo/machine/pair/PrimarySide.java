package dev.lockstep.colo.machine.pair;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.BufferUse;
import dev.lockstep.colo.machine.Claim;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.OnPeerLoss;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.machine.core.PeerState;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.pair.PairOperation.Joining.Purpose;
import java.util.Optional;

/// The primary's events: it serves its guest, drives the secondary, and continues alone when that is lost.
///
/// An event of a session can arrive after the next session has begun. An event that names a session therefore counts
/// only if that is the current one.
///
/// The loss of the secondary races with its promotion, because each node sees only silence. From the loss until a new
/// generation is durable, the primary acknowledges nothing that the secondary lacks. With an arbiter it begins that
/// generation only after its claim is granted, unless an operator forces it. [PeerLoss] has the rule for a pair without
/// one.
final class PrimarySide {
    private PrimarySide() {}

    static void handle(PairTransition t, Event event) {
        if (t.node.outdateNotice.filter(notice -> event.ends(notice.call())).isPresent()) {
            notified(t, event);
            return;
        }
        if (event.ends(t.node.operation.ticket())) {
            advance(t, event);
            return;
        }
        switch (event) {
            case Event.Clock _ -> clock(t);
            case Event.Heard(Nonce session) when isCurrent(t, session) -> t.heard();
            case Event.Confirmed(Nonce session, long sentNanos)
            when isCurrent(t, session) -> t.peer.confirmedNanos = sentNanos;
            case Event.SecondaryStopping(Nonce session) when isCurrent(t, session) -> t.node.noteSecondaryStopping();
            case Event.Buffered(Nonce session, BufferUse use) when isCurrent(t, session) -> Checkpoint.buffered(t, use);
            // A secondary closes the target's connection before it answers the request to leave. If it stops too, the
            // end of the heartbeat can overtake that answer. The request fails by itself if there is none.
            case Event.LinkLost _, Event.RemoteFailed _ when isLeaving(t) -> {}
            case Event.LinkLost(Optional<Nonce> session, String reason)
            when concernsCurrent(t, session) -> lost(t, reason);
            case Event.RemoteFailed(Optional<Nonce> session, String reason)
            when concernsCurrent(t, session) -> lost(t, reason);
            case Event.GrantRead(Claim.Grant grant) -> UnusedGrant.settle(t, grant);
            case Event.Copied(Nonce session) when isCurrent(t, session) -> Checkpoint.endResync(t);
            case Event.PeerRequest request -> answer(t, new Requester.Peer(request.call()), request);
            case Event.OperatorCommand command -> execute(t, command);
            default -> {}
        }
    }

    private static boolean isCurrent(PairTransition t, Nonce session) {
        return t.peer.session.equals(Optional.of(session));
    }

    /// Whether a failure names the current session, or none.
    private static boolean concernsCurrent(PairTransition t, Optional<Nonce> session) {
        return session.isEmpty() || session.equals(t.peer.session);
    }

    private static boolean isLeaving(PairTransition t) {
        return t.node.operation instanceof PairOperation.Leaving leaving
                && leaving.stage() == PairOperation.Leaving.Stage.SENT;
    }

    private static void advance(PairTransition t, Event outcome) {
        switch (t.node.operation) {
            case PairOperation.Checkpointing operation -> Checkpoint.advance(t, operation, outcome);
            case PairOperation.Claiming(long _, boolean forced)
            when outcome instanceof Event.Failed failed && !forced -> unclaimed(t, failed);
            case PairOperation.Claiming _ -> branch(t);
            case PairOperation.Degrading _ -> {
                t.act(new Action.OpenGuest());
                seekPeer(t);
                t.idle();
            }
            default -> {}
        }
    }

    /// Handles the loss of the secondary. Nothing that it lacks is acknowledged until that is stored.
    static void lost(PairTransition t, String reason) {
        if (t.peer.session.isEmpty()) {
            return;
        }
        if (t.node.operation instanceof PairOperation.Joining operation) {
            Joining.abandon(t, operation, reason);
        } else if (endOperation(t, reason)) {
            continueOrHold(t, reason);
        }
    }

    /// Drops the secondary and ends the operation. Returns false if the node is stopping instead.
    private static boolean endOperation(PairTransition t, String reason) {
        dropRemote(t, reason);
        if (t.node.operation instanceof PairOperation.Leaving operation
                && Leaving.continuesAlone(t, operation, reason)) {
            return false;
        }
        if (t.node.operation instanceof PairOperation.Checkpointing operation) {
            Checkpoint.abandon(t, operation, reason);
        } else if (!(t.node.operation instanceof PairOperation.Leaving)) {
            t.reject(t.node.operation.requester(), "the secondary was lost: " + reason);
        }
        t.idle();
        return true;
    }

    /// Continues without the peer, or holds the guest's writes where the policy or a failed disk requires that.
    static void continueOrHold(PairTransition t, String reason) {
        boolean stopsOnLoss =
                t.settings.onPeerLoss() == OnPeerLoss.STOP && t.record().standing() != Standing.ALONE;
        if (dependsOnPeer(t) || stopsOnLoss || peerHasBetterCopy(t)) {
            t.degradeTo(State.DEGRADED, "the guest's writes are held: " + reason);
            t.act(new Action.OpenGuest());
            askPeerToOutdate(t);
        } else {
            goAlone(t, reason, Claim.Terms.UNLESS_TAKEN);
        }
    }

    /// Whether the guest's writes wait until the peer is back, or has stored that it is outdated.
    private static boolean dependsOnPeer(PairTransition t) {
        return t.settings.waitsForPeer() || PeerLoss.needsOutdatedPeer(t.node);
    }

    /// Whether this disk has failed while the peer has every acknowledged write. The peer must stay eligible for
    /// promotion.
    private static boolean peerHasBetterCopy(PairTransition t) {
        return t.node.diskFailure.isPresent() && t.sharesHistory();
    }

    /// Whether the held writes may continue once the peer is outdated. The peer of a failed disk must stay eligible for
    /// promotion.
    private static boolean awaitsOutdatedPeer(PairTransition t) {
        return PeerLoss.needsOutdatedPeer(t.node) && t.node.diskFailure.isEmpty();
    }

    static void dropRemote(PairTransition t, String reason) {
        t.noteError(reason);
        endSession(t, reason);
    }

    static void endSession(PairTransition t, String reason) {
        t.node.endSessionAsPrimary();
        t.act(new Action.FailRemote(Optional.empty(), reason));
    }

    /// Continues without the peer, after asking the arbiter if there is one.
    static void goAlone(PairTransition t, String reason, Claim.Terms terms) {
        t.degradeTo(State.DEGRADED, reason);
        if (t.settings.arbitrated() && t.sharesHistory()) {
            t.await(new PairOperation.Claiming(t.claim(terms), terms == Claim.Terms.IN_ANY_CASE));
        } else {
            branch(t);
        }
    }

    private static void unclaimed(PairTransition t, Event.Failed failed) {
        if (failed.source() == Event.FailureSource.PEER_PROMOTED) {
            t.policy().depose(t, failed.reason());
        } else {
            t.report("the guest's requests are held: " + failed.reason());
            t.act(new Action.OpenGuest());
            t.idle();
        }
    }

    /// Begins a generation that the peer does not share. It is durable before any of its writes is acknowledged.
    private static void branch(PairTransition t) {
        // A node that waits for its peer continues alone only on an operator's order, as after a failover.
        Standing standing = t.settings.waitsForPeer() ? Standing.PROMOTED : Standing.ALONE;
        DurableRecord record = new DurableRecord(standing, t.branch(t.random()), true, t.settings.volatileBuffers());
        t.await(new PairOperation.Degrading(t.store(record)));
    }

    private static void clock(PairTransition t) {
        if (t.heartbeatExpires()) {
            lost(t, t.silence("secondary"));
        } else if (t.node.operation instanceof PairOperation.Checkpointing operation) {
            Checkpoint.clock(t, operation);
        } else if (!t.node.isIdle()) {
            return;
        } else if (t.node.state == State.FAILING_OVER) {
            Promotion.commit(t, Requester.SELF);
        } else if (t.node.state == State.RUNNING) {
            Checkpoint.beginIfDue(t);
        } else if (mayRejoin(t)) {
            Joining.begin(t, Purpose.RESYNC, Requester.SELF, SyncMode.FULL);
        } else if (PeerLoss.needsOutdatedPeer(t.node)) {
            askPeerToOutdate(t);
        } else {
            // While the arbiter is unreachable, only the peer's return releases the held writes.
            notifyPeer(t, t.record().identity());
            if (t.node.onPeerLoss() != OnPeerLoss.STOP && t.node.holdsWrites() && t.node.diskFailure.isEmpty()) {
                goAlone(t, "continuing without the peer", Claim.Terms.UNLESS_TAKEN);
            }
        }
    }

    /// Whether a lost peer is to be resynchronised automatically now. A disk that has failed, or may have
    /// replaced another, is never the source. A peer that was just lost or rejected a join gets some time,
    /// because its fault may recur.
    private static boolean mayRejoin(PairTransition t) {
        boolean isValidSource = t.node.knowsDisk() && t.node.diskFailure.isEmpty();
        if (!t.settings.rejoins() || t.node.state != State.DEGRADED || !isValidSource) {
            return false;
        }
        Optional<PeerState.Attempt> notice = t.node.outdateNotice;
        long lastNanos =
                notice.map(it -> it.refused() ? it.triedNanos() : t.nanos).orElse(t.peer.heardNanos);
        boolean reached = notice.map(PeerState.Attempt::refused).orElse(true);
        return (reached && t.node.error.isEmpty()) || t.nanos - lastNanos >= Timing.REJOIN_NANOS;
    }

    /// Begins to notify the peer that it is outdated, as soon as it can be reached.
    static void seekPeer(PairTransition t) {
        t.node.trackOutdateNotice(PeerState.Attempt.waiting(t.nanos - Timing.RETRY_NANOS));
    }

    /// Looks for the peer of a node that has begun to serve alone, unless resyncs are left to the operator.
    static void seekPeerIfRejoining(PairTransition t) {
        if (t.settings.rejoins()) {
            seekPeer(t);
        }
    }

    /// Asks the peer to store that it is outdated, if the held writes wait for that.
    private static void askPeerToOutdate(PairTransition t) {
        if (awaitsOutdatedPeer(t)) {
            if (t.node.outdateNotice.isEmpty()) {
                seekPeer(t);
            }
            // A secondary accepts only a descendant of its history. This one keeps the generation's number, so that a
            // peer that was promoted meanwhile does not take it for a split brain.
            Identity ours = t.record().identity();
            notifyPeer(t, ours.branch(ours.generation()));
        }
    }

    /// Sends the notice that the peer is outdated by a history, if that is due.
    private static void notifyPeer(PairTransition t, Identity history) {
        boolean due = t.node.outdateNotice
                .filter(it -> !it.refused() && it.isDue(t.nanos, Timing.RETRY_NANOS))
                .isPresent();
        if (due && t.node.state == State.DEGRADED) {
            long call = t.send(new Message.PeerStale(history));
            t.node.trackOutdateNotice(PeerState.Attempt.inFlight(call, t.nanos));
        }
    }

    private static void notified(PairTransition t, Event outcome) {
        if (outcome instanceof Event.Refused(long _, Refusal refusal)) {
            t.node.trackOutdateNotice(PeerState.Attempt.refusedAt(t.nanos));
            t.node.splitBrain |= refusal.code() == Refusal.Code.SPLIT_BRAIN;
            // A node that reconnects automatically reports the outcome of its next join instead.
            if (!yieldsTo(t, refusal) && (!t.settings.rejoins() || t.node.splitBrain)) {
                t.report(refusal.reason());
            }
        } else if (outcome instanceof Event.Replied) {
            t.node.endOutdateNotice();
        } else {
            t.node.trackOutdateNotice(PeerState.Attempt.waiting(t.nanos));
        }
        // A secondary that cannot store the notice does not serve again, and needs force after its restart.
        boolean outdated = outcome instanceof Event.Replied
                || (outcome instanceof Event.Refused refused
                        && refused.refusal().code() == Refusal.Code.DISK_FAILED);
        if (outdated && awaitsOutdatedPeer(t)) {
            t.warn("the peer has reported that it is outdated, so the held writes continue without a replica");
            branch(t);
        }
    }

    /// Gives up the role if the peer is a primary and this node has acknowledged nothing that the peer
    /// lacks. Returns whether it did.
    static boolean yieldsTo(PairTransition t, Refusal refusal) {
        boolean hasWaitedForPeer = dependsOnPeer(t) && t.node.holdsWrites() && t.sharesHistory();
        boolean yields = refusal.code() == Refusal.Code.PEER_IS_PRIMARY && hasWaitedForPeer;
        if (yields) {
            t.policy().depose(t, "the peer was promoted while this node waited for it");
        }
        return yields;
    }

    /// Answers another primary. This node reveals no record, so the other changes nothing for a join that
    /// could only be rejected.
    private static void answer(PairTransition t, Requester requester, Event.PeerRequest event) {
        Optional<Identity> ours = t.node.record.map(DurableRecord::identity);
        Refusal refusal = new Refusal(
                Refusal.Code.PEER_IS_PRIMARY,
                Refusal.PRIMARY_PREFIX + "; if that lasts, `lockstep colo status` on both nodes shows what to do");
        if (ours.isPresent()
                && event.request() instanceof Message.PeerStale(Identity theirs)
                && theirs.pair().equals(ours.get().pair())) {
            if (theirs.descendsFrom(ours.get()) && t.sharesHistory() && t.node.state != State.SYNCING) {
                if (Leaving.endsWithHandover(t)) {
                    t.reject(requester, "the former primary has stopped");
                    return;
                }
                t.policy().depose(t, "the peer has been promoted");
                if (t.node.role == Role.SECONDARY) {
                    t.defer(event);
                } else {
                    t.reject(requester, "the former primary is exiting; start it as the secondary");
                }
                return;
            }
            if (!ours.get().contains(theirs)) {
                String reason =
                        "split brain: both nodes have served as the primary, and each disk has writes that the other lacks";
                t.node.splitBrain = true;
                t.report(reason);
                refusal = new Refusal(Refusal.Code.SPLIT_BRAIN, Refusal.PRIMARY_PREFIX + "; " + reason);
            }
        }
        t.reject(requester, refusal);
    }

    private static void execute(PairTransition t, Event.OperatorCommand command) {
        Requester requester = new Requester.Operator(command.request());
        if (command.order() instanceof Order.Quit
                && t.node.operation instanceof PairOperation.Joining operation
                && yieldsToStop(operation)) {
            Joining.abandon(t, operation, "the node was asked to stop");
        }
        if (command.order() instanceof Order.Failover failover && !isRetry(t, failover)) {
            t.reject(requester, "this node is already the primary");
            return;
        }
        if (!t.node.isIdle()) {
            t.defer(command);
            return;
        }
        switch (command.order()) {
            case Order.Checkpoint _ -> Checkpoint.order(t, requester);
            case Order.Failover _ -> Promotion.commit(t, requester);
            case Order.GoAlone _ -> goAlone(t, requester);
            case Order.Resync(boolean force) -> resync(t, requester, force);
            case Order.Switchover order -> Leaving.switchOver(t, requester, order);
            case Order.Resize order -> Leaving.resize(t, requester, order);
            case Order.Quit order -> Leaving.stop(t, requester, order);
            case Order.AwaitRestart _ -> t.reject(requester, "a pair has no members");
            case Order.AboutSnapshots _ -> t.reject(requester, "a pair has no snapshots");
            case Order.Change _, Order.Acquire _, Order.Supervise _ ->
                throw new IllegalStateException("handled before the role");
        }
    }

    /// Whether a stop interrupts a join.
    ///
    /// A stop can arrive while the join's record is being stored. Once that is durable it may hold the guest's
    /// writes for a session that the stop has just ended, and the stop would wait for those writes. Such a join
    /// is completed first.
    private static boolean yieldsToStop(PairOperation.Joining join) {
        return join.plan().purpose().isOptional() && join.stage() != PairOperation.Joining.Stage.STORING;
    }

    /// Whether a failover repeats one whose commit has failed.
    private static boolean isRetry(PairTransition t, Order.Failover order) {
        return t.node.state == State.FAILING_OVER && t.node.isIdle() && order.to() == FailoverTo.CHECKPOINT;
    }

    private static void goAlone(PairTransition t, Requester requester) {
        String reason = "ordered to continue without the peer";
        if (peerHasBetterCopy(t)) {
            t.reject(
                    requester,
                    "this node's disk has failed, so it does not continue alone; fail over to the secondary");
            return;
        }
        t.accept(requester);
        if (t.peer.session.isPresent()) {
            dropRemote(t, reason);
            goAlone(t, reason, Claim.Terms.UNLESS_TAKEN);
        } else if (t.node.holdsWrites()) {
            goAlone(t, reason, Claim.Terms.IN_ANY_CASE);
        }
    }

    private static void resync(PairTransition t, Requester requester, boolean force) {
        if (t.node.state != State.DEGRADED) {
            t.reject(
                    requester,
                    "only a degraded primary can start a resync, and this node is " + t.node.state.label()
                            + (t.node.state == State.RUNNING
                                    ? "; `lockstep colo verify --repair` copies the ranges that differ"
                                    : ""));
        } else if (t.node.diskFailure.isPresent()) {
            t.reject(requester, "this node's disk has failed, so it cannot be the source of a resync; repair it first");
        } else {
            Joining.begin(t, Purpose.RESYNC, requester, SyncMode.FULL, force);
        }
    }
}
