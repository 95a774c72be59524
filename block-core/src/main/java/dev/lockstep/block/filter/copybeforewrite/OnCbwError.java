package dev.lockstep.block.filter.copybeforewrite;

/// What fails if old data cannot be preserved, under QEMU's names.
public enum OnCbwError {
    /// The guest's write is rejected.
    BREAK_GUEST_WRITE,
    /// The write proceeds, and the snapshot can no longer be read.
    BREAK_SNAPSHOT
}
