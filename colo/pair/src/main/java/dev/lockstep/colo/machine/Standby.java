package dev.lockstep.colo.machine;

/// What a supervised secondary knows about the guest process on its host.
public enum Standby {
    /// There is no guest process. A failover goes to the latest write.
    NONE,
    /// The guest is receiving its memory, and cannot take over yet.
    LOADING,
    /// The guest's memory belongs to the last checkpoint. A failover goes to that checkpoint.
    READY,
    /// The guest's memory matches no disk. The node is not promoted until the process has ended.
    DISCARDED
}
