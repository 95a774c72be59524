package dev.lockstep.block.filter.snapshotaccess;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;

/// A filter that preserves a point-in-time view of its child.
public interface SnapshotSource {
    /// The gate to the view. A read is valid only if afterwards this call still succeeds and [#isDiscarded] is
    /// false for its range.
    ///
    /// @throws BlockException if the snapshot is broken
    Gate snapshot() throws BlockException;

    /// Whether any part of a range is no longer preserved.
    default boolean isDiscarded(long offset, long length) {
        return false;
    }

    /// Stops preserving a range.
    default void discardKept(long offset, long length) throws BlockException {}
}
