package dev.lockstep.block.bitmap;

import java.util.Comparator;
import java.util.List;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Limits the memory of a disk's bitmaps when they could outgrow the heap.
///
/// Bitmaps take memory only where they are marked, so the limit is rarely reached. If it is, the
/// largest bitmaps become inconsistent, as after a crash, and writes continue. Thread-safe.
final class MarkBudget {
    private static final Logger LOG = LoggerFactory.getLogger(MarkBudget.class);

    /// One mark allocates at most the two pieces of 8 KiB that it covers in part.
    private static final long MARK_BYTES_MAX = 16 << 10;

    private final String disk;
    private final long limitBytes;

    /// Bytes that marks may allocate before the bitmaps are measured again.
    private final AtomicLong credit = new AtomicLong();

    MarkBudget(String disk, long limitBytes) {
        this.disk = disk;
        this.limitBytes = limitBytes;
    }

    /// Accounts for one mark in each bitmap, and invalidates bitmaps if necessary.
    void reserve(DirtyBitmap[] bitmaps) {
        if (credit.addAndGet(-MARK_BYTES_MAX * bitmaps.length) >= 0) {
            return;
        }
        record Usage(DirtyBitmap bitmap, long bytes) {}
        List<Usage> largestFirst = Stream.of(bitmaps)
                .filter(DirtyBitmap::isConsistent)
                .map(bitmap -> new Usage(bitmap, bitmap.allocatedBytes() + MARK_BYTES_MAX))
                .sorted(Comparator.comparingLong(Usage::bytes).reversed())
                .toList();
        long used = largestFirst.stream().mapToLong(Usage::bytes).sum();

        for (Usage each : largestFirst) {
            // The margin keeps measurements rare. A job or export still needs a busy bitmap.
            if (used > limitBytes / 8 * 7 && !each.bitmap().isBusy()) {
                LOG.error(
                        "{}: bitmap '{}' is now inconsistent because the bitmaps need more than {} MiB of memory;"
                                + " remove it, and use a larger granularity or a larger Java heap",
                        disk,
                        each.bitmap().name(),
                        limitBytes >> 20);
                each.bitmap().invalidate();
                used -= each.bytes();
            }
        }
        credit.set(Math.max(limitBytes - used, limitBytes / 8));
    }
}
