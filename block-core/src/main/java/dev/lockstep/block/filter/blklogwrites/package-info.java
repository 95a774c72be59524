/// The `blklogwrites` driver, which logs all writes to a disk. Replaying the log onto a copy up to some entry
/// reproduces the state after a crash there. docs/filters.md lists its options.
///
/// The format is that of the kernel's dm-log-writes, so `replay-log` reads it. Numbers are little-endian, and
/// everything is aligned to the log's sector size:
///
///     sector 0   magic 0x6a736677736872 (8 bytes), version 1 (8), entries (8), sector size (4)
///     entry      disk sector (8), sector count (8), flags (8), length of a mark's text (8);
///                the data follows in the next sectors, unless the flag is DISCARD
///     flags      1 FLUSH, 2 FUA, 4 DISCARD, 8 MARK, whose text follows the entry
///
/// A zero request is logged as a write of zeroes. Failed requests and size changes are not logged.
///
/// **Order.** An entry is written after its request has been carried out and before it is acknowledged. Overlapping
/// requests are serialized, so the log ends with the disk's content. Nothing is logged during a flush, so a flush
/// covers exactly the entries before its own. The entry count in sector 0 is updated, and the log flushed, on every
/// flush, at an interval, and on closing.
@NullMarked
package dev.lockstep.block.filter.blklogwrites;

import org.jspecify.annotations.NullMarked;
