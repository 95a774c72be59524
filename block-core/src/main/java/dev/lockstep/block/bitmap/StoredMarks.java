package dev.lockstep.block.bitmap;

import dev.lockstep.block.BlockException;

/// The stored bits of a persistent bitmap, which are loaded on demand.
@FunctionalInterface
public interface StoredMarks {
    /// Sets the stored bits in `bits`.
    ///
    /// @throws BlockException if they cannot be read or are invalid
    void addTo(ClusterBitmap bits) throws BlockException;
}
