package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Lineage;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.RoleChange;
import dev.lockstep.colo.machine.StepInput;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.machine.core.Demotion;
import dev.lockstep.colo.machine.core.LocalFailure;
import dev.lockstep.colo.machine.core.PeerState;
import dev.lockstep.colo.machine.core.SecondarySession;
import dev.lockstep.colo.machine.core.Transition;
import java.util.Collection;
import java.util.List;
import java.util.Optional;

/// A step of a member. It passes each event to the class of one operation, or else to the side of its role.
public final class MemberTransition extends Transition<MemberState> {
    public MemberTransition(MemberState before, StepInput input) {
        super(before.copy(), input);
    }

    /// Continues the step of a pair's node that becomes a member.
    public MemberTransition(Transition<?> pair) {
        super(new MemberState(pair.node), pair);
    }

    /// Takes the first step.
    ///
    /// @param downNanos for how long the member has certainly not been running. It has confirmed no
    ///     heartbeat in that time, which therefore counts towards the end of the read lease. The waits for
    ///     other members begin now
    public void start(boolean force, long downNanos) {
        peer.heardNanos -= Math.min(downNanos, settings.heartbeatTimeoutNanos());
        MembershipUpdates.listMembers(this);
        SecondarySession.start(this, force);
        ready();
        Election.clock(this);
    }

    /// Adopts the first record of an idle node that was a pair's. The pair's bitmap does not follow the members' rule,
    /// so everything is marked. A primary's session continues as that of the other member.
    public void adoptFirst(Membership first) {
        MembershipUpdates.adopt(this, first);
        if (node.role == Role.PRIMARY) {
            node.stamp = Math.max(1, node.stamp);
            MemberSession.continueFromPair(
                    this, node.members.values().iterator().next());
        }
        if (node.diskIdentity == DiskIdentity.CHANGED) {
            node.lastSynced = Optional.empty();
            long _ = store(record());
        } else {
            long _ = Sweep.storeMarkingAll(this, record(), 0);
        }
    }

    @Override
    public void handle(Event event) {
        if (Snapshots.handle(this, event)
                || MembershipUpdates.handle(this, event)
                || Sweep.handle(this, event)
                || FinalSweeps.handle(this, event)
                || Demotion.handle(this, event)) {
            return;
        }
        if (node.role == Role.PRIMARY) {
            MemberPrimary.handle(this, event);
        } else if (!Election.handle(this, event) && !MemberPromotion.handle(this, event)) {
            MemberSecondary.handle(this, event);
        }
    }

    /// A heartbeat begins nothing, and the next clock event follows within its interval.
    @Override
    public boolean proceedsAfter(Event event) {
        return !(event instanceof Event.Heard || event instanceof Event.Confirmed);
    }

    @Override
    public void proceed(Event event) {
        Election.proceed(this);
        MemberPrimary.proceed(this);
        Snapshots.proceed(this);
    }

    @Override
    protected void primaryDiskFailed(String reason) {
        if (node.hasSuccessor()) {
            MemberLeaving.handOver(this, reason);
        } else {
            node.members.values().forEach(member -> MemberSession.lose(this, member, reason));
        }
    }

    @Override
    protected void stateFileFailed(String reason) {
        if (node.hasSuccessor()) {
            MemberLeaving.handOver(this, reason);
        }
        fail(reason);
    }

    @Override
    protected void fail(String reason) {
        LocalFailure.fail(this, reason);
        endSessions(reason);
    }

    @Override
    protected void endSessions(String reason) {
        MemberPrimary.end(this, reason);
    }

    @Override
    protected void secondaryFailed(PeerState secondary, String reason) {
        node.secondaries().stream()
                .filter(secondary::equals)
                .forEach(member -> MemberSession.lose(this, member, reason));
    }

    @Override
    public long store(DurableRecord next) {
        long ticket = super.store(next);
        node.recording.storing(node.membership, ticket);
        return ticket;
    }

    @Override
    public void changeRole(Role role, RoleChange cause, String reason) {
        node.reconciling = false;
        super.changeRole(role, cause, reason);
    }

    /// Also decides for how long the node needs no further clock event.
    @Override
    public <P extends PeerState> List<P> expiredHeartbeats(Collection<P> peers) {
        List<P> expired = super.expiredHeartbeats(peers);
        long longestSilence = peers.stream()
                .filter(it -> it.connected && it.session.isPresent())
                .mapToLong(it -> nanos - it.heardNanos)
                .max()
                .orElse(-1);
        // Two heartbeat intervals of silence and two of slack end before the time-out.
        long twoBeats = 2 * settings.heartbeatNanos();
        node.clockSlackNanos = longestSilence >= 0 && longestSilence < twoBeats ? twoBeats - 2 * Timing.TICK_NANOS : 0;
        return expired;
    }

    /// Returns the membership record of a node that has one.
    Membership membership() {
        return node.membership.orElseThrow();
    }

    /// Returns the name of a node that is a member.
    String name() {
        return node.name.orElseThrow();
    }

    @Override
    protected boolean receivesStamps(PeerState secondary) {
        return secondary instanceof MemberPeer member && member.required;
    }

    @Override
    protected boolean mayAdvanceStamp() {
        return InSyncSet.holdReason(node).isEmpty()
                && !MemberLeaving.isEnding(this)
                && !SnapshotCreation.isImminent(this);
    }

    /// Records in the new generation the stamp at which it begins.
    @Override
    public Identity branch(Nonce drawn) {
        return super.branch(Lineage.withStamp(drawn, node.stamp));
    }

    /// Returns this node's history under a new generation that overrules the newer writes of other members.
    Identity branchByForce(Nonce drawn) {
        return super.branch(drawn);
    }
}
