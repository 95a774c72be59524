package dev.lockstep.block.quorum;

import org.jspecify.annotations.Nullable;

/// A failure or disagreement among a quorum's children. The range of a flush is the whole device.
public sealed interface QuorumEvent {
    /// The type of the affected request.
    enum Operation {
        /// A read.
        READ,
        /// A write, a zero or a discard.
        WRITE,
        /// A flush.
        FLUSH
    }

    /// A child failed a request or was outvoted.
    ///
    /// @param error why the child's request failed; null if it was outvoted
    /// @param node the child
    record ReportBad(Operation operation, @Nullable String error, String node, long offset, long length)
            implements QuorumEvent {}

    /// A request did not reach the vote threshold.
    ///
    /// @param reference the quorum's node name
    record Failure(String reference, long offset, long length) implements QuorumEvent {}
}
