package dev.lockstep.colo.machine;

/// How the two disks are made equal when a primary joins a secondary.
public enum SyncMode {
    /// Join only if the state files prove that no resync is needed.
    UNSPECIFIED,
    /// Copy nothing: the operator confirms that the disks are equal.
    NONE,
    /// Copy the primary's disk over the secondary's.
    FULL
}
