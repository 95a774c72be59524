package dev.lockstep.block.qcow2.table;

import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// The refcount changes that a commit must write.
///
/// @param blocks the contents of the changed blocks, by position
/// @param table the whole table if it has moved, otherwise null
/// @param entries the new table entries, if it has not moved
record RefcountChanges(
        Map<Long, ByteBuffer> blocks,
        long tableOffset,
        @Nullable ByteBuffer table,
        Map<Integer, Long> entries,
        List<HostRange> oldTables) {

    /// Whether the table has to be written, after the blocks are on stable storage.
    boolean tableChanges() {
        return table != null || !entries.isEmpty();
    }
}
