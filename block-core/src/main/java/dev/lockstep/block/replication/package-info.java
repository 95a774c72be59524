/// QEMU's `replication` block driver, for COLO managers that order checkpoints and failovers themselves.
///
///     mode      primary or secondary
///     file      primary: the replica, usually over NBD. Secondary: the active disk, backed by the
///               hidden disk, which is backed by the secondary disk
///     top-id    the node that the secondary's guest uses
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
/// The pair (`lockstep colo`) does not use this driver. Its buffers are limited in size and may be
/// volatile, so it has its own before-image log and its own commit.
@NullMarked
package dev.lockstep.block.replication;

import org.jspecify.annotations.NullMarked;
