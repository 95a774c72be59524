package dev.lockstep.block.bitmap;

import dev.lockstep.block.BlockException;

/// The storage of a disk's persistent bitmaps. Each implementation decides when to store them.
public interface BitmapKeeper {
    /// Checks that one more bitmap can be stored.
    ///
    /// @param granularityBits the base-2 logarithm of its granularity
    /// @param kept the number of persistent bitmaps so far
    /// @throws BlockException if it cannot
    void checkAddition(int granularityBits, int kept) throws BlockException;

    /// Durably marks the enabled bitmaps as in use, so that they are inconsistent after a crash. Called before the
    /// first write to the disk.
    void begin() throws BlockException;
}
