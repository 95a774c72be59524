package dev.lockstep.colo.machine;

/// The role of a node. A failover or a switchover changes it.
public enum Role {
    /// Serves writes, and replicates them to the secondary if it has one.
    PRIMARY,
    /// Receives the writes of a primary, or waits for one.
    SECONDARY
}
