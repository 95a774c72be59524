package dev.lockstep.block.journal;

import dev.lockstep.block.BlockException;

/// Decides whether a journal may grow. Thread-safe.
@FunctionalInterface
public interface SpaceGuard {
    /// Leaves the decision to the file system.
    SpaceGuard NONE = _ -> {};

    /// Called before the journal stores data. It may block.
    ///
    /// @throws BlockException with `NO_SPACE` to reject it
    void admit(long bytes) throws BlockException;

    /// Called in place of [#admit] for data that no client needs: snapshots from another replica, and the redo log.
    default void admitCopy(long bytes) throws BlockException {
        admit(bytes);
    }

    /// Whether durable writes may use a redo log. Releases up to 0.2.0-beta5 ignore the log, so they must be unable to
    /// start on this replica. The image must be readable at the start without another host. It must not block.
    ///
    /// @param recentWrites how many writes could have used the log in the last seconds
    default boolean admitsLog(int recentWrites) {
        return false;
    }
}
