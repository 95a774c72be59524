package dev.lockstep.colo.machine;

/// What a failover keeps.
public enum FailoverTo {
    /// The last checkpoint and the later writes of this node's guest. The primary's later writes are
    /// discarded.
    CHECKPOINT,
    /// Every write that the primary acknowledged. The writes of this node's guest are discarded.
    LATEST
}
