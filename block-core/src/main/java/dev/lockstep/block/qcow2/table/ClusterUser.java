package dev.lockstep.block.qcow2.table;

import dev.lockstep.block.BlockException;

/// Receives a cluster from [Refcounts#allocateNow].
@FunctionalInterface
public interface ClusterUser {
    /// Maps a cluster without blocking, and may write it first.
    ///
    /// @param host its file offset
    /// @param isZero whether it is known to read as zeroes
    /// @return whether it is mapped. Otherwise, and after an exception, it must not be
    boolean mapNow(long host, boolean isZero) throws BlockException;
}
