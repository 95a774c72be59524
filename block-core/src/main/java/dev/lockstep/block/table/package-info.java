/// Shared code for formats that map guest blocks to file offsets with a table.
///
/// A format supplies a [TableLayout]. [TableMap] translates offsets, validates entries, and allocates
/// new blocks after the last one. [TableDevice] is the virtual disk. It reads and writes allocated
/// blocks without a lock. An allocating write holds the guest blocks exclusively until its data is
/// written and its entry is set ([BlockImage]). A format that needs more implements [BlockMap] itself.
///
/// **Crash consistency.** Entries change in the [Pages] cache and are written at the next flush, after
/// the data that they point to has been synced. Lower tables are synced before upper ones. The tables
/// in the file therefore always point to valid data, and a crash at worst leaks space.
///
/// **Space.** The space of an entry is reserved before it changes, so a flush also works on a full disk.
@NullMarked
package dev.lockstep.block.table;

import org.jspecify.annotations.NullMarked;
