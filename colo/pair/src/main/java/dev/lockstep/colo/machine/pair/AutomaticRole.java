package dev.lockstep.colo.machine.pair;

import dev.lockstep.colo.machine.Claim;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.OnPeerLoss;
import dev.lockstep.colo.machine.Settings;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.machine.core.Demotion;

/// The policy of `colo node`: the role is negotiated at the start, and changes while the process runs.
enum AutomaticRole implements RolePolicy {
    POLICY;

    @Override
    public boolean handle(PairTransition t, Event event) {
        return RoleNegotiation.handle(t, event);
    }

    @Override
    public void startFormerPrimary(PairTransition t) {
        t.node.guestsBlocked = true;
    }

    @Override
    public void resumeAlone(PairTransition t) {
        RoleNegotiation.confirmSolePrimary(t);
    }

    @Override
    public void awaitPrimary(PairTransition t) {
        if (t.node.state == State.DEGRADED) {
            // A primary that is alive and continues without its peer has claimed by now, so its lease need not expire.
            boolean overdue = t.node.onPeerLoss() == OnPeerLoss.CONTINUE
                    && t.silentNanos() > t.settings.heartbeatTimeoutNanos() + Timing.CLAIM_HEAD_START_NANOS;
            Promotion.replaceSilentPrimary(
                    t, overdue ? Claim.Terms.IF_PRIMARY_IS_SILENT : Claim.Terms.IF_PRIMARY_IS_GONE);
        } else if (t.node.state == State.WAITING
                && t.peer.everHeard
                && t.record().standing() == Standing.FOLLOWING) {
            // A primary that left cleanly hands over itself. This covers its death before it has done so.
            Promotion.replaceSilentPrimary(
                    t, t.record().open() ? Claim.Terms.IF_PRIMARY_IS_GONE : Claim.Terms.IF_PRIMARY_HAS_LEFT);
        }
        RoleNegotiation.probe(t);
    }

    @Override
    public boolean handsOver(Settings settings) {
        return true;
    }

    @Override
    public boolean handsOverAtStop(Settings settings) {
        return settings.arbitrated();
    }

    @Override
    public void handOver(PairTransition t, String reason) {
        PairDemotion.handOver(t, reason);
    }

    @Override
    public void depose(PairTransition t, String reason) {
        Demotion.depose(t, reason);
    }

    @Override
    public boolean forwardsClients(PairState node) {
        return node.mode != Mode.COLO;
    }

    @Override
    public boolean runsGuestsAhead(PairState node) {
        return node.mode == Mode.COLO;
    }

    @Override
    public boolean admitsGuest(PairState node) {
        return runsGuestsAhead(node) && node.hasCheckpoint();
    }

    @Override
    public boolean reclaimsRole() {
        return true;
    }

    @Override
    public Remedies remedies(PairState node) {
        return new Remedies(
                "stop and start the other node if it is a primary, and run `lockstep colo resync --force` on the node whose disk you keep",
                "run `lockstep %s` on the node whose disk has the data"
                        .formatted(node.settings.supervised() ? "vm promote" : "colo promote"),
                "replication continues when the peer is the primary again",
                "it gets a full resync once the peer is the primary; if the peer is a secondary with an unchanged disk,"
                        + " run `lockstep colo failover --to latest` there. If both disks have changed, run"
                        + " `lockstep colo promote --to latest --force` on the node with the right data; all disks of"
                        + " the other node are then overwritten",
                ", so run `lockstep %s switchover` there to promote this node"
                        .formatted(node.settings.supervised() ? "vm" : "colo"));
    }
}
