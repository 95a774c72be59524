package dev.lockstep.colo.primary;

import dev.lockstep.colo.Side;

/// The result of a [VerifyRequest].
///
/// @param dataBytes how much of each copy was read
/// @param repairedBytes the size of the ranges that were rewritten and flushed
/// @param differingBytes the size of the ranges that still differ
public record VerifyStep(Side.Verified verified, long dataBytes, long repairedBytes, long differingBytes) {
    /// Returns the size of the ranges of which no copy is readable. They do not count as differing.
    public long lostBytes() {
        return verified.votes().stream()
                .filter(Side.Vote::lost)
                .mapToLong(Side.Vote::length)
                .sum();
    }
}
