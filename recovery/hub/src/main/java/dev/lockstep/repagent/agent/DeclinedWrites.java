package dev.lockstep.repagent.agent;

import dev.lockstep.block.RangeSet;
import java.util.List;
import java.util.concurrent.locks.ReentrantLock;

/// The byte ranges of non-blocking writes that the disk has declined, and that have not been repeated. The disk may
/// have a part of such a write. Most are repeated at once, so a range becomes stale only when it is overdue.
/// Thread-safe.
final class DeclinedWrites {
    /// Guards both sets. No other lock is taken under it.
    private final ReentrantLock lock = new ReentrantLock();

    private final RangeSet all = new RangeSet();

    /// The part of [#all] that the last call of [#overdue] has seen.
    private final RangeSet seen = new RangeSet();

    void add(long offset, long length) {
        lock.lock();
        try {
            all.add(offset, offset + length);
        } finally {
            lock.unlock();
        }
    }

    void remove(long offset, long length) {
        lock.lock();
        try {
            if (!all.isEmpty()) {
                long _ = all.remove(offset, offset + length);
                long _ = seen.remove(offset, offset + length);
            }
        } finally {
            lock.unlock();
        }
    }

    boolean intersects(long offset, long length) {
        lock.lock();
        try {
            return all.intersects(offset, offset + length);
        } finally {
            lock.unlock();
        }
    }

    /// Returns the ranges that have remained since the previous call.
    List<RangeSet.Run> overdue() {
        lock.lock();
        try {
            List<RangeSet.Run> overdue = seen.runs();
            seen.addAll(all);
            return overdue;
        } finally {
            lock.unlock();
        }
    }
}
