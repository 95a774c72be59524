/// Dirty bitmaps.
///
/// [dev.lockstep.block.bitmap.ClusterBitmap] is the sparse, thread-safe bitmap on which the others are built.
///
/// [dev.lockstep.block.bitmap.DirtyBitmaps] are the bitmaps that a user has added to a disk. Writes mark them
/// without blocking each other. Edits happen while no request is in flight and replace a bitmap's state as a whole,
/// so they can be rolled back, and a concurrent mark is repeated in the new state. A format that stores bitmaps
/// itself implements [dev.lockstep.block.bitmap.Bitmapped]; for other disks the gates do the marking.
@NullMarked
package dev.lockstep.block.bitmap;

import org.jspecify.annotations.NullMarked;
