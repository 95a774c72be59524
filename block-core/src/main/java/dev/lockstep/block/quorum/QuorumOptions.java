package dev.lockstep.block.quorum;

/// The settings of a quorum.
///
/// @param threshold how many children must agree or succeed; from 1 to their number
/// @param readPattern how reads are served
/// @param rewriteCorrupted whether a child that was outvoted in a read, or had an I/O error, is
///     overwritten with the winning data
/// @param blkverify whether the quorum compares two children for a test; they cannot be added or
///     removed
public record QuorumOptions(int threshold, ReadPattern readPattern, boolean rewriteCorrupted, boolean blkverify) {
    /// Creates settings with `blkverify` off.
    public QuorumOptions(int threshold, ReadPattern readPattern, boolean rewriteCorrupted) {
        this(threshold, readPattern, rewriteCorrupted, false);
    }

    /// How a quorum reads.
    public enum ReadPattern {
        /// Reads from the fastest child, and checks the checksums. It votes where there are none.
        CHECKED,
        /// Reads from all children and votes.
        QUORUM,
        /// Reads from the first child that succeeds.
        FIFO
    }

    /// Returns settings that read by vote and repair nothing.
    public static QuorumOptions voting(int threshold) {
        return new QuorumOptions(threshold, ReadPattern.QUORUM, false);
    }

    /// Returns settings that read from the first child that does not fail.
    public static QuorumOptions fifo(int threshold) {
        return new QuorumOptions(threshold, ReadPattern.FIFO, false);
    }
}
