package dev.lockstep.block.journal;

import dev.lockstep.block.BlockException;

/// Decides whether a journal may grow. Thread-safe.
///
/// @hidden
@FunctionalInterface
public interface SpaceGuard {
    /// Leaves the decision to the file system.
    SpaceGuard NONE = _ -> {};

    /// Called before the journal stores data. It may block.
    ///
    /// @throws BlockException with `NO_SPACE` to reject it
    void admit(long bytes) throws BlockException;
}
