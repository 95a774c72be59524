package dev.lockstep.block.qcow2.table;

import dev.lockstep.block.format.MappingLog;
import dev.lockstep.block.qcow2.layout.L2Entry;
import java.nio.ByteBuffer;
import java.util.List;

/// The mapping changes that a commit must write.
///
/// @param tables the changed L2 tables
/// @param unmapped the clusters that are no longer referenced
/// @param logged the end of these changes in the mapping log
record DirtyTables(List<Table> tables, List<Unmapped> unmapped, MappingLog.Position logged) {
    /// A changed L2 table.
    ///
    /// @param index its index in the L1 table
    /// @param word its L1 entry
    /// @param parts its changed slices
    record Table(int index, long word, List<Part> parts) {
        /// Returns whether it is written to a new cluster, because it is new or shared with a snapshot.
        boolean moves() {
            return !L2Entry.isCopied(word);
        }

        /// Returns its current file offset, or 0.
        long host() {
            return L2Entry.offset(word);
        }
    }

    /// A copy of a slice, taken when the commit began.
    ///
    /// @param offset its offset in the table, in bytes
    record Part(Slice slice, int offset, ByteBuffer bytes) {}
}
