package dev.lockstep.colo.machine;

import dev.lockstep.colo.machine.Operation.Joining.Purpose;
import java.util.Optional;

/// The primary's events: it serves its guest, drives the secondary, and continues alone when that is lost.
final class PrimarySide {
    private PrimarySide() {}

    static void handle(Transition t, Event event) {
        if (t.peer.outdateNotice
                .filter(notice -> Machine.ends(notice.call(), event))
                .isPresent()) {
            notified(t, event);
            return;
        }
        if (Machine.ends(t.node.operation.ticket(), event)) {
            advance(t, event);
            return;
        }
        switch (event) {
            case Event.Clock _ -> clock(t);
            case Event.Heard(Nonce session) when isCurrent(t, session) -> t.heard();
            case Event.Confirmed(Nonce session, long sentNanos)
            when isCurrent(t, session) -> t.peer.confirmedNanos = sentNanos;
            case Event.Buffered(Nonce session, BufferUse use) when isCurrent(t, session) -> Checkpoint.buffered(t, use);
            case Event.LinkLost(Optional<Nonce> session, String reason)
            when session.isEmpty() || session.equals(t.peer.session) -> lost(t, reason);
            // A secondary closes the target's connection before it answers the request to leave.
            case Event.RemoteFailed(var _, String reason) when !isLeaving(t) -> lost(t, reason);
            case Event.GrantRead(Claim.Grant grant) -> UnusedGrant.settle(t, grant);
            case Event.Copied _ -> Checkpoint.endResync(t);
            case Event.PeerRequest request -> answer(t, new Requester.Peer(request.call()), request);
            case Event.OperatorCommand command -> execute(t, command);
            default -> {}
        }
    }

    private static boolean isCurrent(Transition t, Nonce session) {
        return t.peer.session.equals(Optional.of(session));
    }

    private static boolean isLeaving(Transition t) {
        return t.node.operation instanceof Operation.Leaving leaving && leaving.stage() == Operation.Leaving.Stage.SENT;
    }

    private static void advance(Transition t, Event outcome) {
        switch (t.node.operation) {
            case Operation.Checkpointing operation -> Checkpoint.advance(t, operation, outcome);
            case Operation.Claiming(long _, boolean forced)
            when outcome instanceof Event.Failed failed && !forced -> unclaimed(t, failed);
            case Operation.Claiming _ -> branch(t);
            case Operation.Degrading _ -> {
                t.act(new Action.OpenGuest());
                seekPeer(t);
                t.idle();
            }
            default -> {}
        }
    }

    /// Handles the loss of the secondary. Nothing that it lacks is acknowledged until that is stored.
    static void lost(Transition t, String reason) {
        if (t.peer.session.isEmpty()) {
            return;
        }
        if (t.node.operation instanceof Operation.Joining operation) {
            Joining.abandon(t, operation, reason);
        } else if (endOperation(t, reason)) {
            continueOrHold(t, reason);
        }
    }

    /// Drops the secondary and ends the operation. Returns false if the node is stopping instead.
    private static boolean endOperation(Transition t, String reason) {
        dropRemote(t, reason);
        if (t.node.operation instanceof Operation.Leaving operation && Leaving.continuesAlone(t, operation, reason)) {
            return false;
        }
        if (t.node.operation instanceof Operation.Checkpointing operation) {
            Checkpoint.abandon(t, operation, reason);
        } else if (t.node.operation instanceof Operation.Converting operation) {
            t.reject(operation.requester(), "the secondary was lost: " + reason);
        }
        t.idle();
        return true;
    }

    /// Continues without the peer, or holds the guest's writes where the policy or a failed disk requires that.
    static void continueOrHold(Transition t, String reason) {
        boolean stops = t.settings.waitsForPeer()
                || (t.record().standing() != Standing.ALONE && t.settings.onPeerLoss() == OnPeerLoss.STOP);
        // With a failed disk the secondary has the better copy, which must stay eligible for promotion.
        if (stops || (t.node.diskFailure.isPresent() && t.sharesHistory())) {
            t.degradeTo(State.DEGRADED, "the guest's writes are held: " + reason);
            t.act(new Action.OpenGuest());
        } else {
            goAlone(t, reason, Claim.Terms.UNLESS_TAKEN);
        }
    }

    static void dropRemote(Transition t, String reason) {
        t.node.error = Optional.of(reason);
        endSession(t, reason);
    }

    static void endSession(Transition t, String reason) {
        t.peer.session = Optional.empty();
        t.peer.connected = false;
        t.peer.buffers = Optional.empty();
        t.act(new Action.FailRemote(Optional.empty(), reason));
    }

    /// Continues without the peer, after asking the arbiter if there is one.
    static void goAlone(Transition t, String reason, Claim.Terms terms) {
        t.degradeTo(State.DEGRADED, reason);
        if (t.settings.arbitrated() && t.sharesHistory()) {
            t.node.operation = new Operation.Claiming(t.claim(terms), terms == Claim.Terms.IN_ANY_CASE);
        } else {
            branch(t);
        }
    }

    private static void unclaimed(Transition t, Event.Failed failed) {
        if (failed.source() == Event.FailureSource.PEER_PROMOTED) {
            t.policy().depose(t, failed.reason());
        } else {
            t.report("the guest's requests are held: " + failed.reason());
            t.act(new Action.OpenGuest());
            t.idle();
        }
    }

    /// Begins a generation that the peer does not share. It is durable before any of its writes is acknowledged.
    private static void branch(Transition t) {
        // A node that waits for its peer continues alone only on an operator's order, as after a failover.
        Standing standing = t.settings.waitsForPeer() ? Standing.PROMOTED : Standing.ALONE;
        DurableRecord record = new DurableRecord(standing, t.branch(t.random()), true, t.settings.volatileBuffers());
        t.node.operation = new Operation.Degrading(t.store(record));
    }

    private static void clock(Transition t) {
        if (t.heartbeatExpires()) {
            lost(t, t.silence("secondary"));
        } else if (t.node.operation instanceof Operation.Checkpointing operation) {
            Checkpoint.clock(t, operation);
        } else if (!t.node.isIdle()) {
            return;
        } else if (t.node.state == State.FAILING_OVER) {
            Promotion.commit(t);
        } else if (t.node.state == State.RUNNING) {
            Checkpoint.beginIfDue(t);
        } else if (mayRejoin(t)) {
            Joining.begin(t, Purpose.RESYNC, Requester.SELF, SyncMode.FULL);
        } else {
            // While the arbiter is unreachable, only the peer's return releases the held writes.
            notifyPeer(t);
            if (t.settings.onPeerLoss() == OnPeerLoss.CONTINUE
                    && t.node.holdsWrites()
                    && t.node.diskFailure.isEmpty()) {
                goAlone(t, "continuing without the peer", Claim.Terms.UNLESS_TAKEN);
            }
        }
    }

    /// Whether a lost peer is to be resynchronised automatically now. A disk that has failed, or may have
    /// replaced another, is never the source. A peer that was just lost or rejected a join gets some time,
    /// because its fault may recur.
    private static boolean mayRejoin(Transition t) {
        Optional<PeerState.Attempt> notice = t.peer.outdateNotice;
        long lastNanos =
                notice.map(it -> it.refused() ? it.triedNanos() : t.nanos).orElse(t.peer.heardNanos);
        boolean reached = notice.map(PeerState.Attempt::refused).orElse(true);
        return t.settings.rejoins()
                && t.node.state == State.DEGRADED
                && t.node.knowsDisk()
                && t.node.diskFailure.isEmpty()
                && ((reached && t.node.error.isEmpty()) || t.nanos - lastNanos >= Timing.REJOIN_NANOS);
    }

    /// Begins to notify the peer that it is outdated, as soon as it can be reached.
    static void seekPeer(Transition t) {
        t.peer.outdateNotice = Optional.of(PeerState.Attempt.waiting(t.nanos - Timing.RETRY_NANOS));
    }

    /// Looks for the peer of a node that has begun to serve alone, unless resyncs are left to the operator.
    static void seekPeerIfRejoining(Transition t) {
        if (t.settings.rejoins()) {
            seekPeer(t);
        }
    }

    private static void notifyPeer(Transition t) {
        boolean due = t.peer.outdateNotice
                .filter(it -> !it.refused() && it.call() == 0 && t.nanos - it.triedNanos() >= Timing.RETRY_NANOS)
                .isPresent();
        if (due && t.node.state == State.DEGRADED) {
            long call = t.send(new Message.PeerStale(t.record().identity()));
            t.peer.outdateNotice = Optional.of(PeerState.Attempt.inFlight(call, t.nanos));
        }
    }

    private static void notified(Transition t, Event outcome) {
        if (outcome instanceof Event.Refused(long _, Refusal refusal)) {
            t.peer.outdateNotice = Optional.of(PeerState.Attempt.refusedAt(t.nanos));
            t.peer.splitBrain |= refusal.code() == Refusal.Code.SPLIT_BRAIN;
            // A node that reconnects automatically reports the outcome of its next join instead.
            if (!yieldsTo(t, refusal) && (!t.settings.rejoins() || t.peer.splitBrain)) {
                t.report(refusal.reason());
            }
        } else {
            t.peer.outdateNotice = outcome instanceof Event.Replied
                    ? Optional.empty()
                    : Optional.of(PeerState.Attempt.waiting(t.nanos));
        }
    }

    /// Gives up the role if the peer is a primary and this node has acknowledged nothing that the peer
    /// lacks. Returns whether it did.
    static boolean yieldsTo(Transition t, Refusal refusal) {
        boolean yields = refusal.code() == Refusal.Code.PEER_IS_PRIMARY
                && t.settings.waitsForPeer()
                && t.node.holdsWrites()
                && t.sharesHistory();
        if (yields) {
            t.policy().depose(t, "the peer was promoted while this node waited for it");
        }
        return yields;
    }

    /// Answers another primary. This node reveals no record, so the other changes nothing for a join that
    /// could only be rejected.
    private static void answer(Transition t, Requester requester, Event.PeerRequest event) {
        Optional<Identity> ours = t.node.record.map(DurableRecord::identity);
        Refusal refusal = new Refusal(
                Refusal.Code.PEER_IS_PRIMARY,
                Refusal.PRIMARY_PREFIX + "; compare `lockstep colo status` on both"
                        + " nodes, and restart the one whose data you do not need with `lockstep colo secondary --force`");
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
                t.peer.splitBrain = true;
                t.report(reason);
                refusal = new Refusal(Refusal.Code.SPLIT_BRAIN, Refusal.PRIMARY_PREFIX + "; " + reason);
            }
        }
        t.reject(requester, refusal);
    }

    private static void execute(Transition t, Event.OperatorCommand command) {
        Requester requester = new Requester.Operator(command.request());
        // A record that is being stored may begin to hold writes, for which the stop would then wait.
        if (command.order() instanceof Order.Quit
                && t.node.operation instanceof Operation.Joining operation
                && operation.stage() != Operation.Joining.Stage.STORING
                && operation.plan().purpose().isOptional()) {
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
            case Order.Failover _ -> {
                t.accept(requester);
                Promotion.commit(t);
            }
            case Order.GoAlone _ -> goAlone(t, requester);
            case Order.Resync(boolean force) -> resync(t, requester, force);
            case Order.Switchover order -> Leaving.switchOver(t, requester, order);
            case Order.Resize order -> Leaving.resize(t, requester, order);
            case Order.Quit order -> Leaving.stop(t, requester, order);
            case Order.Change _ -> t.reject(requester, Conversion.NEEDS);
            case Order.Acquire _, Order.Supervise _ -> throw new IllegalStateException("handled in every role");
        }
    }

    /// Whether a failover repeats one whose commit has failed.
    private static boolean isRetry(Transition t, Order.Failover order) {
        return t.node.state == State.FAILING_OVER && t.node.isIdle() && order.to() == FailoverTo.CHECKPOINT;
    }

    private static void goAlone(Transition t, Requester requester) {
        String reason = "ordered to continue without the peer";
        if (t.node.diskFailure.isPresent() && t.sharesHistory()) {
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

    private static void resync(Transition t, Requester requester, boolean force) {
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
