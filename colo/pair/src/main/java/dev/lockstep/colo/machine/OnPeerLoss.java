package dev.lockstep.colo.machine;

/// What a primary does when it loses its secondary.
public enum OnPeerLoss {
    /// Record that the peer is outdated, and continue without a replica. Without an arbiter the peer cannot know that,
    /// so a failover to the latest write must be forced.
    CONTINUE,
    /// Hold the guest's writes until the peer is connected again, or the operator decides.
    STOP,

    /// Hold the guest's writes while the peer could be promoted without force. The wait ends when the peer reports that
    /// it is outdated, or the operator decides. With an arbiter, and in [Mode#COLO], this is the same as
    /// [#CONTINUE].
    WAIT
}
