package dev.lockstep.colo.machine;

/// The phases in which the members of a volume take a snapshot.
public enum SnapshotPhase {
    /// Each member creates the files of a new boundary.
    PREPARE,
    /// The primary drains its clients.
    HOLD,
    /// Each member adds a hidden boundary to its journal, in memory. The clients are released afterwards.
    CUT,
    /// Each member flushes its image, so that a power cut cannot change the boundary's content.
    FLUSH,
    /// Each member makes the boundary durable.
    COMMIT,
    /// The attempt is given up.
    ABORT
}
