package dev.lockstep.block.qcow2.bitmaps;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.bitmap.ClusterBitmap;

/// A dirty bitmap of an open image. Every instance is a [dev.lockstep.block.bitmap.DirtyBitmap].
///
/// @deprecated use [dev.lockstep.block.bitmap.DirtyBitmap]
@Deprecated
public abstract class PersistentBitmap {
    /// For [dev.lockstep.block.bitmap.DirtyBitmap] only.
    protected PersistentBitmap() {}

    /// See [dev.lockstep.block.bitmap.DirtyBitmap#name].
    public abstract String name();

    /// See [dev.lockstep.block.bitmap.DirtyBitmap#granularity].
    public abstract long granularity();

    /// See [dev.lockstep.block.bitmap.DirtyBitmap#isEnabled].
    public abstract boolean isEnabled();

    /// See [dev.lockstep.block.bitmap.DirtyBitmap#isConsistent].
    public abstract boolean isConsistent();

    /// See [dev.lockstep.block.bitmap.DirtyBitmap#bits].
    public abstract ClusterBitmap bits() throws BlockException;
}
