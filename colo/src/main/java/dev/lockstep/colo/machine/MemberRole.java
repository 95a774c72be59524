package dev.lockstep.colo.machine;

/// The policy of a volume with members: the membership record names the primary.
enum MemberRole implements RolePolicy {
    POLICY;

    @Override
    public boolean handle(Transition t, Event event) {
        if (MembershipUpdates.handle(t, event) || Sweep.handle(t, event)) {
            return true;
        }
        if (t.peer.handover.filter(it -> Machine.ends(it.call(), event)).isPresent()) {
            // The outcome of a handover may arrive when the node is the primary again.
            return false;
        }
        if (t.node.role == Role.SECONDARY) {
            return Election.handle(t, event);
        }
        MemberPrimary.handle(t, event);
        return true;
    }

    @Override
    public void startFormerPrimary(Transition t) {}

    @Override
    public void resumeAlone(Transition t) {
        throw new IllegalStateException("a member starts as a secondary");
    }

    @Override
    public void awaitPrimary(Transition t) {
        Election.clock(t);
    }

    @Override
    public boolean handsOver(Settings settings) {
        return true;
    }

    @Override
    public boolean handsOverAtStop(Settings settings) {
        return true;
    }

    @Override
    public void handOver(Transition t, String reason) {
        MemberLeaving.handOver(t, reason);
    }

    @Override
    public void depose(Transition t, String reason) {
        Demotion.depose(t, reason);
    }

    @Override
    public boolean forwardsClients(ReplicaState node) {
        return true;
    }

    @Override
    public boolean runsGuestsAhead(ReplicaState node) {
        return false;
    }

    @Override
    public boolean admitsGuest(ReplicaState node) {
        return false;
    }

    @Override
    public boolean reclaimsRole() {
        return true;
    }

    @Override
    public Remedies remedies(ReplicaState node) {
        return AutomaticRole.POLICY.remedies(node);
    }
}
