package dev.lockstep.block.quorum.vote;

import org.jspecify.annotations.Nullable;

/// Receives the faults of a quorum's children, on the request's thread or in the background. It must not block.
@FunctionalInterface
public interface FaultListener {
    /// The type of a request. A zero or a discard is a write.
    enum Operation {
        READ,
        WRITE,
        FLUSH
    }

    /// Reports a fault in a range of bytes.
    ///
    /// @param error why the child's request has failed; null if the child was outvoted
    void onFault(Voter child, Operation operation, @Nullable String error, long offset, long length);
}
