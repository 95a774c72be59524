package dev.lockstep.colo.machine.pair;

import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.RoleChange;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.core.Demotion;
import dev.lockstep.colo.machine.core.Operation;
import dev.lockstep.colo.machine.core.PeerState;
import dev.lockstep.colo.machine.core.Requester;
import java.util.Optional;

/// The demotions of a pair's primary, and its request that the secondary takes over.
final class PairDemotion {
    private PairDemotion() {}

    /// Handles the end of a demotion or of a handover, and returns whether the event was one.
    static boolean handle(PairTransition t, Event event) {
        t.node.takeOverRefused |= event instanceof Event.Refused
                && t.peer.handover.filter(it -> event.ends(it.call())).isPresent();
        if (!(t.node.operation instanceof PairOperation.DemotingOutdated(long ticket) && event.ends(ticket))) {
            return Demotion.handle(t, event);
        }
        event.failure().ifPresentOrElse(t::fail, () -> t.await(new Operation.Demoting(storeOutdated(t))));
        return true;
    }

    private static void demoteOutdated(PairTransition t, RoleChange cause, String reason) {
        Demotion.demote(t, cause, reason);
        t.await(new PairOperation.DemotingOutdated(t.node.operation.ticket()));
    }

    private static long storeOutdated(PairTransition t) {
        if (t.node.lastSynced.isEmpty()) {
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
    static void handOver(PairTransition t, String reason) {
        demoteOutdated(t, RoleChange.FAILOVER, reason);
        requestTakeOver(t, Requester.SELF, Message.TakeOver.from(t.record()));
    }

    /// Gives up the role after a clean end of the session.
    static void switchOver(PairTransition t, Requester requester) {
        t.idle();
        Demotion.demote(t, RoleChange.SWITCHOVER, "switchover");
        requestTakeOver(t, requester, Message.TakeOver.withRejoin(t.record()));
    }

    /// Gives up the role because the guest has ended, so that the standby guest continues from the last
    /// checkpoint. This disk stays eligible, in case the peer does not take over.
    static void yieldToStandby(PairTransition t, Requester requester) {
        Demotion.demote(t, RoleChange.FAILOVER, "the guest moves to the peer");
        requestTakeOver(t, requester, Message.TakeOver.from(t.record()));
    }

    /// Gives up the role at the start, because the peer serves a disk that has diverged from this one.
    static void yieldInSplitBrain(PairTransition t, String reason) {
        t.report(reason);
        t.node.splitBrain = true;
        demoteOutdated(t, RoleChange.START, "split brain");
    }

    /// Asks the peer to take over from the record of this node, which does not serve.
    static void requestTakeOver(PairTransition t, Requester requester, Message.TakeOver request) {
        t.peer.handover = Optional.of(new PeerState.Handover(t.send(request), requester));
    }
}
