/// The QED image format (qed_spec.txt).
///
/// An image has a header, one L1 table, L2 tables and data clusters. There are no refcounts, and
/// clusters never move. [QedDevice] therefore reads and writes in place without a lock. New clusters
/// are allocated at the end of the file, which reads as zeroes. An allocating write holds the guest
/// clusters exclusively in a [dev.lockstep.block.RangeLock] until its data is written and its entry is
/// set.
///
/// **Tables.** [QedTables] translates offsets. Entries change in the [dev.lockstep.block.table.Pages]
/// cache and are written at the next flush, or when too many pages are dirty.
///
/// **Crash consistency.** The need-check flag is durable before the first entry changes. Data is synced
/// before the L2 entries that point to it are written, and new L2 tables before their L1 entries. A
/// check after a crash therefore finds at worst leaked clusters. Closing syncs everything, clears the
/// flag and truncates unused space.
///
/// [QedChecker] checks and repairs images, and shares only [Header] with the engine. [QedCreator]
/// creates them.
@NullMarked
package dev.lockstep.block.qed;

import org.jspecify.annotations.NullMarked;
