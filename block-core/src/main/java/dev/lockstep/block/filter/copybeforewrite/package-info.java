/// The `copy-before-write` driver, which saves data before it is overwritten. docs/filters.md lists its options,
/// and [dev.lockstep.block.filter.snapshotaccess] reads the result.
///
/// Before a write, zero or discard request reaches the disk, the filter copies each cluster that it touches, once,
/// into a [dev.lockstep.block.overlay.BufferOverlay] whose backing device is the same disk. The overlay therefore
/// keeps showing the disk as it was. By default a request fails if that copy fails.
///
/// **Why a reader of the overlay never sees newer data.** Let *R* be a read through the overlay and *W* a write to
/// the same cluster through the filter.
///
/// 1. W reaches the disk only after it has found the cluster's bit set.
/// 2. The bit is set under an exclusive lock on the cluster, after the old data is in the overlay's store.
/// 3. R holds a shared lock on the cluster from before it tests the bit until it has read the disk.
///
/// If R found the bit clear, the exclusive lock was granted only after R had read the disk, and W came later still.
/// If R found it set, it reads the store, which W does not touch. W therefore needs no lock once the bit is set,
/// even on the event loop. The lock covers only the copy, so a second write to the cluster waits for the copy and
/// not for the first write. The argument requires that nothing else writes to the disk.
///
/// With a durable overlay, W also waits until the old data and its map entry are on stable storage. Waiting writes
/// share syncs, outside the lock. Later writes test that durable state instead of the bit, so the overlay is also
/// right after a power cut.
@NullMarked
package dev.lockstep.block.filter.copybeforewrite;

import org.jspecify.annotations.NullMarked;
