package dev.lockstep.repagent.agent;

import dev.lockstep.block.checksum.RangeSet;
import java.util.List;

/// The byte ranges of non-blocking writes that the disk has declined, and that have not been repeated. The disk may
/// have a part of such a write. Most are repeated at once, so a range becomes stale only when it is overdue.
/// Thread-safe.
final class DeclinedWrites {
    private final RangeSet all = new RangeSet();

    /// The part of [#all] that the last call of [#overdue] has seen.
    private final RangeSet seen = new RangeSet();

    synchronized void add(long offset, long length) {
        all.add(offset, offset + length);
    }

    synchronized void remove(long offset, long length) {
        if (!all.isEmpty()) {
            long _ = all.remove(offset, offset + length);
            long _ = seen.remove(offset, offset + length);
        }
    }

    synchronized boolean intersects(long offset, long length) {
        return all.intersects(offset, offset + length);
    }

    /// Returns the ranges that have remained since the previous call.
    synchronized List<RangeSet.Run> overdue() {
        List<RangeSet.Run> overdue = seen.runs();
        seen.addAll(all);
        return overdue;
    }
}
