package dev.lockstep.colo.machine;

/// What a primary does when it loses its secondary.
public enum OnPeerLoss {
    /// Record that the peer is outdated, and continue without a replica.
    CONTINUE,
    /// Hold the guest's writes until the operator decides.
    STOP
}
