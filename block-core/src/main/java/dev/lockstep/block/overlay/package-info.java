/// Copy-on-write overlays, and the before-images of a checkpoint. `docs/overlay-format.md` has the file
/// formats.
///
/// A [dev.lockstep.block.overlay.BufferOverlay] holds clusters in its own store, a sparse file or memory,
/// and reads all others from its backing device, which it never writes. It serves as the active disk of
/// a pair's secondary, as the target of [dev.lockstep.block.filter.copybeforewrite], and as an image
/// format. A [dev.lockstep.block.overlay.BeforeImageLog] is the hidden disk of a pair's secondary.
///
/// **The map** of an overlay is a bitmap in memory with one bit per cluster. A bit is set only under an
/// exclusive lock on the cluster, and only after the whole cluster is in the store. Dropping a cluster
/// just clears its bit, so it cannot fail; the space is freed when the store is trimmed or closed.
///
/// **Durability.** A volatile store ends with its process. A [dev.lockstep.block.overlay.DurableStore]
/// is a sparse data file and a map file, with these rules:
///
/// - A sync copies the changed sectors of the map, flushes the data, writes the copies and flushes the
///   map. A sector therefore never claims a cluster whose data a power failure could lose.
/// - A sector that drops a cluster is written only after the backing device has been flushed.
/// - Concurrent flushes share one sync.
/// - Each sector carries the map's generation, so one header write empties the overlay.
///
/// **Locks.** An overlay has one [dev.lockstep.block.RangeLock], which protects clusters that are not
/// held. A request that touches only held clusters takes no lock.
///
/// - A read holds its range shared from the lookup to the end of its read of the backing device.
/// - A write holds its clusters exclusively while it fills their remainder from the backing device,
///   stores its data and sets the bits. Otherwise two writers of one cluster would overwrite each other.
/// - Preserving copies clusters from the backing device under the same exclusive lock.
///
/// In a stack of overlays, locks are taken from top to bottom.
///
/// **Space.** Data is charged to a [dev.lockstep.block.overlay.ByteBudget] before it is stored. A request
/// that does not fit fails with `NO_SPACE` and leaves the contents unchanged.
@NullMarked
package dev.lockstep.block.overlay;

import org.jspecify.annotations.NullMarked;
