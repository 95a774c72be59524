/// A node's own disks: their nodes in the block graph, and the detection of their failures.
///
/// [PairNodes] opens the disks, [WatchedDisk] reports I/O that fails or hangs, and [DiskDamage] tracks lost data.
@NullMarked
package dev.lockstep.colo.disk;

import org.jspecify.annotations.NullMarked;
