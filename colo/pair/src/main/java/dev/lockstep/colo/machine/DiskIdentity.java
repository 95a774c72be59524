package dev.lockstep.colo.machine;

/// Whether a stored record describes the disk that the node has opened. The constants are ordered from best to worst.
public enum DiskIdentity {
    /// The disk is the one that the record was stored for.
    SAME,
    /// The disk has the same path, but nothing identifies it: a device without a serial number, for example.
    UNKNOWN,
    /// The disk was replaced, or was modified while the node was stopped.
    CHANGED
}
