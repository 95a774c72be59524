/// Persistent dirty bitmaps in qcow2 images. See "Bitmaps extension" and "Bitmaps" in the
/// specification.
///
/// [ImageBitmaps] loads and stores the [dev.lockstep.block.bitmap.DirtyBitmaps] of one open image.
/// Opening reads only the directory. A bitmap's bits are read on demand; until then, writes are marked
/// in an initially empty bitmap in memory. A range is marked after it was written, so a job that clears
/// a bit and then copies the range misses nothing: either the copy has the new data or the bit is set
/// again. A failed write is also marked, because it may have changed data.
///
/// **On disk.** An enabled bitmap is durably flagged *in use* before the first write reaches the image.
/// Storing, at the latest when the image is closed, merges the new marks into the stored bits in place
/// and then clears the flag. A crash in between leaves a bitmap that is recognizably inconsistent. The
/// order is:
///
/// 1. the bitmap's data clusters and their refcounts; sync
/// 2. the bitmap tables, which now reference them; sync
/// 3. the flags in the directory; sync
///
/// **Edits** are made in memory. An edited bitmap is written to new clusters, followed by a new
/// directory, a sync, the header, and another sync. Only then are the old clusters freed. A crash
/// therefore leaves the bitmaps from before or after the edits. A resize happens between two
/// directories, of which the first flags all bitmaps as in use.
///
/// Disabled and inconsistent bitmaps are left unchanged; an inconsistent one can only be removed. A
/// program that modifies the image without supporting bitmaps clears the autoclear bit, which
/// invalidates all of them ([dev.lockstep.block.qcow2.layout.Header#bitmaps]).
///
/// **Memory.** See [dev.lockstep.block.bitmap.ClusterBitmap]. As in QEMU, one bitmap is limited to 512
/// MiB. [dev.lockstep.block.bitmap.DirtyBitmaps] limits the total.
@NullMarked
package dev.lockstep.block.qcow2.bitmaps;

import org.jspecify.annotations.NullMarked;
