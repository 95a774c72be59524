/// QEMU's `replication` block driver, for COLO managers that order checkpoints and failovers themselves.
///
///     mode      primary or secondary
///     file      primary: the replica, usually over NBD. Secondary: the active disk, backed by the
///               hidden disk, which is backed by the secondary disk
///     top-id    the node that the secondary's guest uses
///     decrypt   allows plain active and hidden disks above an encrypted secondary disk
///     timeout   the seconds for which a primary waits for its replica
///
/// A **primary** node is a child of its guest's quorum, beside the local disk. It is write-only. A
/// failed write is recorded but does not fail the guest's request.
///
/// A **secondary** exports the secondary disk to the primary. Its guest sees that disk as of the last
/// checkpoint, plus its own writes. A failover commits that state to the disk while the guest runs.
///
/// [dev.lockstep.block.replication.Replication] combines existing parts:
/// [dev.lockstep.block.filter.copybeforewrite] saves before-images,
/// [dev.lockstep.block.filter.snapshotaccess] exposes them, and a mirror job commits them.
///
/// **Durability.** A secondary stores the stage in which it opens after a restart (`StageRecord`).
///
/// - While it runs, before-images are not flushed, so the stored stage is `NO_CHECKPOINT`.
/// - A clean close, a missed write and a failover first stop the primary's writes, then flush the hidden
///   disk, and then store a stage that relies on it.
/// - A checkpoint flushes the secondary disk before it empties the other two. It writes back no before-images.
/// - A commit flushes the secondary disk, then empties the hidden disk, then the active disk, and only
///   then moves the guest. The chain shows the guest's data at every step, so a restart repeats the commit.
///
/// The pair (`lockstep colo`) does not use this driver. Its buffers are limited in size and may be
/// volatile, so it has its own before-image log and its own commit.
@NullMarked
package dev.lockstep.block.replication;

import org.jspecify.annotations.NullMarked;
