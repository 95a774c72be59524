/// qcow2 images, versions 2 and 3, as block devices (qcow2.txt).
///
/// [Qcow2Device] executes requests. It looks up the mapping ([dev.lockstep.block.qcow2.table.Mappings])
/// and then reads or writes without holding a metadata lock. Where a write cannot be in place,
/// [ClusterWriter] allocates clusters, copies what the request does not cover, and changes the mapping
/// after the data is written. [InlineWriter] does the same for an event loop, where nothing may wait.
///
/// **Locks.** A request that changes mappings holds the guest clusters exclusively in a
/// [dev.lockstep.block.RangeLock], from the lookup to the update. Reads and in-place writes hold no
/// lock. They are counted instead, so that a host cluster is not reused while one of them may access it
/// ([dev.lockstep.block.qcow2.table.Epochs]).
///
/// **Compressed clusters** are compressed without a lock and stored back to back by [CompressedWriter].
/// Each adds one reference to every host cluster that its sectors touch. A write turns a compressed
/// cluster into an ordinary one.
///
/// **External data files** hold clusters at their guest offsets and have no refcounts. If the file is
/// raw, zeroes and discards go to the file and leave the mappings unchanged, so that both views always
/// agree.
///
/// **VM state.** QEMU stores a snapshot's VM state past the end of the disk, from the next L2 table on.
/// Applying the snapshot brings it into the active tables. A resize therefore frees that area first, so
/// that it cannot become disk contents.
///
/// **Holes.** With metadata preallocation, an allocated cluster may lie in a hole of the file;
/// [ExtentFinder] then queries the file.
///
/// Subpackages: `layout` is the on-disk format, `table` the metadata of an open image, `codec`
/// compression, `bitmaps` persistent dirty bitmaps, `snapshot` internal snapshots, and `create` image
/// creation. `check` checks and repairs images, and shares only `layout` with the engine.
@NullMarked
package dev.lockstep.block.qcow2;

import org.jspecify.annotations.NullMarked;
