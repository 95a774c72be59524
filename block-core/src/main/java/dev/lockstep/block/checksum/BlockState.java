package dev.lockstep.block.checksum;

/// What a check has shown about one copy of a block.
public enum BlockState {
    /// The data matches its checksum.
    GOOD,
    /// The data does not match, but the checksum may be out of date.
    UNVERIFIED,
    /// The block is damaged, unreadable or lost.
    BAD
}
