package dev.lockstep.colo.machine;

/// What a primary does when its secondary's buffers fill up.
public enum OnFullBuffers {
    /// Take a checkpoint, which empties them.
    CHECKPOINT,
    /// Only warn. Replication ends when the buffers are full.
    END
}
