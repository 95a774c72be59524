package dev.lockstep.colo.machine;

import dev.lockstep.colo.machine.Operation.Demoting.Disk;
import java.util.Optional;

/// Turns a primary into a secondary: in a switchover, after a disk failure, or because its peer was promoted.
///
/// The node stops acknowledging and reading in the step that decides it. Only then is the peer asked to
/// take over.
final class Demotion {
    private Demotion() {}

    /// Handles the end of a demotion or of a handover, and returns whether the event was one.
    static boolean handle(Transition t, Event event) {
        if (t.peer.handover.isPresent() && Machine.ends(t.peer.handover.get().call(), event)) {
            t.peer.takeOverRefused |= event instanceof Event.Refused;
            handedOver(t, t.peer.handover.get().requester(), Machine.failure(event));
            return true;
        }
        if (!(t.node.operation instanceof Operation.Demoting demoting) || !Machine.ends(demoting.ticket(), event)) {
            return false;
        }
        if (event instanceof Event.Failed failed) {
            LocalFailure.fail(t, failed.reason());
        } else if (demoting.disk() == Disk.OUTDATED) {
            t.node.operation = new Operation.Demoting(storeOutdated(t), Disk.UNCHANGED);
        } else {
            if (t.record().standing() == Standing.STALE) {
                t.degradeTo(State.STALE, "this disk needs a resync");
            }
            t.ready();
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
        return t.store(record.as(Standing.STALE).withoutCheckpoint());
    }

    /// Gives up the role because this node can no longer serve, and asks the secondary to take over.
    static void handOver(Transition t, String reason) {
        demote(t, RoleChange.FAILOVER, reason, Disk.OUTDATED);
        requestTakeOver(t, Requester.SELF, Message.TakeOver.from(t.record()));
    }

    /// Gives up the role after a clean end of the session.
    static void switchOver(Transition t, Requester requester) {
        t.idle();
        demote(t, RoleChange.SWITCHOVER, "switchover", Disk.UNCHANGED);
        requestTakeOver(t, requester, Message.TakeOver.withRejoin(t.record()));
    }

    /// Gives up the role because the guest has ended, so that the standby guest continues from the last
    /// checkpoint. This disk stays eligible, in case the peer does not take over.
    static void yieldToStandby(Transition t, Requester requester) {
        demote(t, RoleChange.FAILOVER, "the guest moves to the peer", Disk.UNCHANGED);
        requestTakeOver(t, requester, Message.TakeOver.from(t.record()));
    }

    /// Gives up the role because the peer has been promoted.
    static void depose(Transition t, String reason) {
        t.warn(reason + "; this node becomes the secondary");
        demote(t, RoleChange.FAILOVER, reason, Disk.UNCHANGED);
        t.node.error = Optional.empty();
    }

    /// Gives up the role at the start, because the peer serves a disk that has diverged from this one.
    static void yieldInSplitBrain(Transition t, String reason) {
        t.report(reason);
        t.peer.splitBrain = true;
        demote(t, RoleChange.START, "split brain", Disk.OUTDATED);
    }

    /// Stops serving, and builds the data path of a secondary.
    static void demote(Transition t, RoleChange cause, String reason, Disk disk) {
        if (t.node.operation instanceof Operation.Leaving leaving
                && leaving.order() instanceof Order.Quit
                && leaving.requester() instanceof Requester.Operator(long request)) {
            // The node stops as a secondary instead.
            t.idle();
            t.defer(new Event.OperatorCommand(request, new Order.Quit(t.nanos)));
        }
        t.abort(reason);
        if (t.peer.session.isPresent()) {
            PrimarySide.endSession(t, reason);
        }
        if (t.node.hasMembers()) {
            MemberPrimary.end(t, reason);
        }
        t.changeRole(Role.SECONDARY, cause, reason);
        t.node.restarted = t.record().open();
        t.node.guestsBlocked = true;
        t.peer.heardNanos = t.nanos;
        if (cause == RoleChange.SWITCHOVER) {
            t.become(State.WAITING, reason);
        } else {
            t.degradeTo(State.WAITING, reason);
        }
        if (!t.node.forwardsClients()) {
            t.act(new Action.DisconnectClients("this node is no longer the primary"));
        }
        t.node.operation = new Operation.Demoting(t.start(Action.Demote::new), disk);
    }

    /// Asks the peer to take over from the record of this node, which does not serve.
    static void requestTakeOver(Transition t, Requester requester, Message.TakeOver request) {
        t.peer.handover = Optional.of(new PeerState.Handover(t.send(request), requester));
    }

    private static void handedOver(Transition t, Requester requester, Optional<String> failure) {
        t.peer.handover = Optional.empty();
        if (failure.isEmpty()) {
            t.accept(requester);
        } else if (!requester.equals(Requester.SELF)) {
            t.reject(requester, "the peer did not take over: " + failure.get());
        } else if (t.node.role == Role.SECONDARY && !t.peer.connected) {
            t.report("the peer did not take over: " + failure.get());
        }
    }
}
