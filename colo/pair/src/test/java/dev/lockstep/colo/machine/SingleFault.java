package dev.lockstep.colo.machine;

/// The faults that a pair survives without an operator, and with two exceptions without losing an acknowledged write.
enum SingleFault {
    /// One host loses its power, and starts again at once.
    POWER_CUT,
    /// The primary loses its power, and its drive is full when it copies back from the secondary.
    COPY_BACK_TO_FULL_DRIVE,
    /// The primary loses its power, and the connection breaks when it copies back.
    COPY_BACK_DISCONNECTED,
    /// The primary loses its power, and again when it copies back.
    COPY_BACK_CRASHED,
    /// The primary loses its power, and the connection breaks in each of many copies back.
    COPY_BACK_OVER_FLAKY_LINK,
    /// The primary loses its power, and the link is down for longer than every time-out during its join.
    COPY_BACK_AFTER_OUTAGE,
    /// The primary loses its power, and its secondary's drive fails every copy back, but passes its tests. That does
    /// lose unflushed writes.
    COPY_BACK_FROM_DEAD_DRIVE,
    /// One drive fails its write-backs.
    FAILED_WRITE_BACK,
    /// The drive of a primary fails its write-backs while the secondary is away. That does lose unflushed writes.
    FAILED_WRITE_BACK_ALONE,
    /// A write-back fails in a flush that the secondary makes by itself, so the primary receives no error.
    UNSEEN_FAILED_WRITE_BACK,
    /// One drive hangs.
    HANG,
    /// Both drives are full.
    BOTH_FULL,
    /// The arbiter's replies are lost while a node is cut off, or during a switchover.
    LOST_ARBITER_REPLY
}
