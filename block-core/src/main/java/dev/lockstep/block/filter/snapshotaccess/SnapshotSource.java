package dev.lockstep.block.filter.snapshotaccess;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;

/// A device that keeps how the one below it was.
public interface SnapshotSource {
    /// The way to what was there. Bytes that were read through it count if, after the read,
    /// this still succeeds and none of them [#isDiscarded].
    ///
    /// @throws BlockException if it could not be kept
    Gate snapshot() throws BlockException;

    /// Whether some of a range is not kept any more.
    default boolean isDiscarded(long offset, long length) {
        return false;
    }

    /// Need not keep a range any more.
    default void discardKept(long offset, long length) throws BlockException {}
}
