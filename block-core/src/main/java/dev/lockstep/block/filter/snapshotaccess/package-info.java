/// The `snapshot-access` driver: a read-only, point-in-time view of a disk that is being written.
///
/// Its `file` is the `copy-before-write` filter ([dev.lockstep.block.filter.copybeforewrite]) through which the
/// guest writes. Changed clusters are read from the filter's target, and all others from the disk. Reads fail once
/// the filter has broken the snapshot. With `discard=unmap`, a discard releases the old data of whole clusters and
/// stops preserving them; reading them then fails.
@NullMarked
package dev.lockstep.block.filter.snapshotaccess;

import org.jspecify.annotations.NullMarked;
