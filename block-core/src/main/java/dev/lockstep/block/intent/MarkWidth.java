package dev.lockstep.block.intent;

import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReentrantLock;

/// Chooses how many regions of a write-intent bitmap to mark at once. Thread-safe.
///
/// Random writes over a large disk would each wait for a sync. While writers wait for marks more than
/// 10 % of the time, the width therefore doubles step by step, up to 1 GiB or 1/64 of the disk. The cost
/// is a longer resync after a crash. Occasional writes mark one region each.
final class MarkWidth {
    private static final int DOUBLINGS_MAX = 8;
    private static final int DISK_FRACTION = 64;

    /// Each nanosecond without a wait cancels this fraction of a nanosecond of waiting.
    private static final int IDLE_DIVISOR = 10;

    /// One slow sync counts as at most this much, so that it alone widens nothing.
    private static final long WAIT_NANOS_MAX = TimeUnit.MILLISECONDS.toNanos(2);

    private static final long THRESHOLD_NANOS = TimeUnit.MILLISECONDS.toNanos(50);
    private static final long DOUBLING_NANOS = TimeUnit.MILLISECONDS.toNanos(10);
    private static final long WAITED_NANOS_MAX = THRESHOLD_NANOS + 2 * DOUBLINGS_MAX * DOUBLING_NANOS;

    private final long regionsMax;

    /// Guards the fields below.
    private final ReentrantLock lock = new ReentrantLock();

    private long waitedNanos;
    private long lastEndNanos;

    MarkWidth(long diskRegions, long nowNanos) {
        regionsMax = Math.max(1, Long.highestOneBit(diskRegions / DISK_FRACTION));
        lastEndNanos = nowNanos;
    }

    /// Returns the number of regions for a mark that begins now; a power of two.
    long regions(long nowNanos) {
        lock.lock();
        try {
            long doublings = Math.clamp((waitedAt(nowNanos) - THRESHOLD_NANOS) / DOUBLING_NANOS, 0, DOUBLINGS_MAX);
            return Math.min(regionsMax, 1L << doublings);
        } finally {
            lock.unlock();
        }
    }

    /// Records a wait for a mark. Waits that overlap count once.
    void waited(long beginNanos, long endNanos) {
        lock.lock();
        try {
            long added = Math.clamp(Math.min(endNanos - beginNanos, endNanos - lastEndNanos), 0, WAIT_NANOS_MAX);
            waitedNanos = Math.min(WAITED_NANOS_MAX, waitedAt(beginNanos) + added);
            lastEndNanos = endNanos;
        } finally {
            lock.unlock();
        }
    }

    private long waitedAt(long nanos) {
        return Math.max(0, waitedNanos - Math.max(0, nanos - lastEndNanos) / IDLE_DIVISOR);
    }
}
