package dev.lockstep.colo.machine;

/// What must have happened before a primary acknowledges a write or a flush.
///
/// It depends on the durable record. Between the loss of the peer and the record that marks it as
/// outdated, nothing is acknowledged that the peer lacks.
///
/// @hidden
public enum Acknowledgement {
    /// Both disks have completed the request.
    BOTH,
    /// The local disk has completed the request.
    LOCAL_ONLY,
    /// Nothing is acknowledged.
    HOLD;

    /// Returns the rule for a node.
    public static Acknowledgement of(ReplicaState node) {
        if (node.role != Role.PRIMARY || node.state == State.FAILED || node.durable.isEmpty()) {
            return HOLD;
        }
        return switch (node.durable.get().standing()) {
            case ALONE -> !node.settings.waitsForPeer() ? LOCAL_ONLY : node.state == State.SYNCING ? BOTH : HOLD;
            case FAILING_OVER, PROMOTED -> LOCAL_ONLY;
            case PAIRED, CHECKPOINTING -> node.state == State.RUNNING ? BOTH : HOLD;
            case FOLLOWING, STALE, INCONSISTENT -> HOLD;
        };
    }
}
