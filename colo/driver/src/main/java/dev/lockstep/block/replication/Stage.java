package dev.lockstep.block.replication;

import java.util.Locale;

/// The life cycle of a `replication` node.
public enum Stage {
    /// Replication has not started.
    NEW,
    /// The primary's writes are replicated.
    RUNNING,
    /// The replica has missed a write, and receives no further ones. A secondary keeps its last checkpoint.
    FAILED,
    /// Replication has ended without a failover.
    STOPPED,
    /// A secondary was closed while running, and still has its checkpoint.
    SUSPENDED,
    /// A secondary has lost its checkpoint. Only its target disk is consistent.
    NO_CHECKPOINT,
    /// A secondary's active or hidden disk has data that the stage records do not explain.
    UNKNOWN,
    /// A secondary has failed over, and copies its guest's view to the target disk.
    COMMITTING,
    /// The commit has failed. The guest continues on the active and hidden disks.
    COMMIT_FAILED,
    /// The commit is complete. The guest uses the target disk.
    COMMITTED;

    /// Returns the name in the monitor and the log, such as `commit-failed`.
    public String label() {
        return name().toLowerCase(Locale.ROOT).replace('_', '-');
    }

    boolean isPromoted() {
        return this == COMMITTING || this == COMMIT_FAILED || this == COMMITTED;
    }

    boolean isStarted() {
        return this == RUNNING || this == FAILED;
    }

    /// Whether a secondary serves its guest.
    boolean isServed() {
        return isStarted() || isPromoted() || this == STOPPED;
    }
}
