package dev.lockstep.block.checksum;

import java.util.List;

/// What the checksums have shown about one replica.
///
/// @param repairedBlocks how many damaged or unreadable blocks have been rewritten since the replica started
/// @param uncheckedBytes the size of the ranges that have no checksums yet, holes included
/// @param lostBytes the size of the blocks that this replica is known to be unable to read
/// @param lost the first 64 ranges of those blocks
/// @param overwrittenBlocks how many blocks with a valid checksum this replica has overwritten on its peers since it
///     started, with data that had none. Each was a write that the peer had missed, or damage on this replica
/// @param mismatchedBlocks how many blocks this node of a pair has served since it started, although they matched
///     neither their unconfirmed checksums nor the peer's copy. A crash suspends the count; without a peer, it ends at
///     about 1,000
public record Integrity(
        long repairedBlocks,
        long uncheckedBytes,
        long lostBytes,
        List<Range> lost,
        long overwrittenBlocks,
        long mismatchedBlocks) {
    static final int RANGES_MAX = 64;

    /// A range in bytes.
    public record Range(long offset, long length) {}
}
