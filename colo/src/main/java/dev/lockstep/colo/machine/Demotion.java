package dev.lockstep.colo.machine;

import java.util.Optional;

/// Turns a primary into a secondary: in a switchover, after a disk failure, or because its peer was promoted.
///
/// The node stops acknowledging and reading in the step that decides it. Only then is the peer asked to
/// take over. A node that cannot change its role exits instead.
final class Demotion {
    private Demotion() {}

    /// Handles the end of a demotion or of a handover, and returns whether the event was one.
    static boolean handle(Transition t, Event event) {
        if (t.peer.handover.isPresent() && Machine.ends(t.peer.handover.get().call(), event)) {
            handedOver(t, t.peer.handover.get().requester(), Machine.failure(event));
            return true;
        }
        if (!(t.node.operation instanceof Operation.Demoting demoting) || !Machine.ends(demoting.ticket(), event)) {
            return false;
        }
        if (event instanceof Event.Failed failed) {
            LocalFailure.fail(t, failed.reason());
        } else if (!t.settings.negotiates()) {
            t.act(new Action.Exit(t.node.error()));
        } else if (demoting.outdated()) {
            t.node.operation = new Operation.Demoting(storeOutdated(t), false);
        } else {
            if (t.record().standing() == Standing.STALE) {
                t.degradeTo(State.STALE, "this disk needs a resync");
            }
            t.act(new Action.OpenGuest());
            t.act(new Action.Ready());
            t.idle();
        }
        return true;
    }

    private static long storeOutdated(Transition t) {
        if (t.peer.lastSynced.isEmpty()) {
            // Without a write-intent bitmap the writes that only this disk has are unknown.
            t.node.diskIdentity = DiskIdentity.CHANGED;
        }
        t.node.restarted = true;
        // Under a generation of its own, a disk with writes of its own is no ancestor of the peer's, and is overwritten
        // only by force.
        DurableRecord record = t.sharesHistory() ? t.record() : t.record().of(t.branch(t.random()));
        return t.store(record.as(Standing.STALE).with(true));
    }

    /// Gives up the role because this node can no longer serve, and asks the secondary to take over.
    static void handOver(Transition t, String reason) {
        t.warn(reason + "; handing the primary role to the secondary");
        boolean stopping =
                t.node.operation instanceof Operation.Leaving leaving && leaving.order() instanceof Order.Quit;
        Requester stopRequester = t.node.operation.requester();
        if (t.settings.negotiates()) {
            if (stopping && stopRequester instanceof Requester.Operator(long request)) {
                t.idle();
                t.defer(new Event.OperatorCommand(request, new Order.Quit(t.nanos)));
            }
            demote(t, RoleChange.FAILOVER, reason, true);
            requestTakeOver(t, Requester.SELF, false);
            return;
        }
        t.abort(reason);
        PrimarySide.dropRemote(t, reason);
        t.degradeTo(State.DEGRADED, reason);
        long call = t.send(new Message.TakeOver(
                t.record().identity().generation(), t.record().epoch() + 1, false));
        t.node.operation = new Operation.Demoting(call, false);
    }

    /// Gives up the role after a clean end of the session.
    static void switchOver(Transition t, Requester requester) {
        t.idle();
        demote(t, RoleChange.SWITCHOVER, "switchover", false);
        requestTakeOver(t, requester, true);
    }

    /// Gives up the role because the guest has ended, so that the standby guest continues from the last
    /// checkpoint. This disk stays eligible, in case the peer does not take over.
    static void yieldToStandby(Transition t, Requester requester) {
        demote(t, RoleChange.FAILOVER, "the guest moves to the peer", false);
        requestTakeOver(t, requester, false);
    }

    /// Gives up the role because the peer has been promoted.
    static void depose(Transition t, String reason) {
        if (t.settings.negotiates()) {
            t.warn(reason + "; this node becomes the secondary");
            demote(t, RoleChange.FAILOVER, reason, false);
            t.node.error = Optional.empty();
        } else {
            t.abort(reason);
            t.act(new Action.Exit(Optional.of(reason)));
        }
    }

    /// Gives up the role at the start, because the peer serves a disk that has diverged from this one.
    static void yieldInSplitBrain(Transition t, String reason) {
        t.report(reason);
        t.peer.splitBrain = true;
        demote(t, RoleChange.START, "split brain", true);
    }

    private static void demote(Transition t, RoleChange cause, String reason, boolean outdated) {
        t.abort(reason);
        if (t.peer.session.isPresent()) {
            PrimarySide.endSession(t, reason);
        }
        t.changeRole(Role.SECONDARY, cause, reason);
        t.node.restarted = t.record().open();
        t.node.guestsBarred = true;
        t.peer.heardNanos = t.nanos;
        if (cause == RoleChange.SWITCHOVER) {
            t.become(State.WAITING, reason);
        } else {
            t.degradeTo(State.WAITING, reason);
        }
        if (!t.node.forwardsClients()) {
            t.act(new Action.DisconnectClients("this node is no longer the primary"));
        }
        t.node.operation = new Operation.Demoting(t.start(Action.Demote::new), outdated);
    }

    /// Asks the peer to take over from the record of this node, which does not serve.
    static void requestTakeOver(Transition t, Requester requester, boolean clean) {
        // After an unclean end the secondary may have taken a checkpoint whose reply was lost.
        long epoch = t.record().epoch() + (t.record().open() ? 1 : 0);
        long call = t.send(new Message.TakeOver(t.record().identity().generation(), epoch, clean));
        t.peer.handover = Optional.of(new PeerState.Handover(call, requester));
    }

    private static void handedOver(Transition t, Requester requester, Optional<String> failure) {
        t.peer.handover = Optional.empty();
        if (failure.isEmpty()) {
            t.accept(requester);
        } else if (requester.equals(Requester.SELF)) {
            t.report("the peer did not take over: " + failure.get());
        } else {
            t.reject(requester, "the peer did not take over: " + failure.get());
        }
    }
}
