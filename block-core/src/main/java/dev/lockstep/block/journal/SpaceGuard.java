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

    /// Called in place of [#admit] for snapshots that are copied from another replica, which no client waits for.
    default void admitCopy(long bytes) throws BlockException {
        admit(bytes);
    }
}
