package dev.lockstep.block.bitmap;

import dev.lockstep.block.BlockException;

/// A device that marks its own dirty bitmaps and stores the persistent ones.
public interface Bitmapped {
    /// The device's bitmaps.
    ///
    /// @throws BlockException if the stored bitmaps are invalid
    DirtyBitmaps bitmaps() throws BlockException;

    /// Stores the persistent bitmaps, which are then consistent on disk until the next write. No write may be in
    /// flight.
    ///
    /// @throws BlockException on failure; the bitmaps are then inconsistent after a crash
    void storeBitmaps() throws BlockException;
}
