package dev.lockstep.block.qcow2.check;

import dev.lockstep.block.BlockException;
import java.util.Map;
import java.util.TreeMap;

/// The positions of an image's L1 tables, which may overlap. Each shared range is visited once, with
/// the number of tables that share it, so that a malicious image with thousands of snapshots is cheap
/// to check.
final class L1Ranges {
    /// Visits a file range that a given number of tables share.
    @FunctionalInterface
    interface Visitor {
        /// The part is not empty.
        void visit(long start, long end, long tables) throws BlockException;
    }

    /// The change in the number of overlapping tables at each offset.
    private final TreeMap<Long, Long> changes = new TreeMap<>();

    void add(long start, long end) {
        if (start < end) {
            changes.merge(start, 1L, Long::sum);
            changes.merge(end, -1L, Long::sum);
        }
    }

    void forEach(Visitor visitor) throws BlockException {
        long tables = 0;
        long start = 0;
        for (Map.Entry<Long, Long> change : changes.entrySet()) {
            if (tables > 0) {
                visitor.visit(start, change.getKey(), tables);
            }
            tables += change.getValue();
            start = change.getKey();
        }
    }
}
