/// The `blkverify` driver, which checks an image (`test`) against a raw reference copy (`raw`). docs/filters.md
/// lists its options.
///
/// Writes go to both, and reads are done on both and compared. On a mismatch the read fails and the first differing
/// offset is logged; QEMU exits instead. Overlapping requests are serialized, since the two disks could order them
/// differently. Discards are dropped, because their result is undefined and could differ.
@NullMarked
package dev.lockstep.block.filter.blkverify;

import org.jspecify.annotations.NullMarked;
