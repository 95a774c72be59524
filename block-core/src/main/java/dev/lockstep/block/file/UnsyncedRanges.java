package dev.lockstep.block.file;

import java.util.concurrent.atomic.AtomicLongArray;
import org.jspecify.annotations.Nullable;

/// Tracks the ranges of a file that were written since its last successful sync, and so may be lost if a sync fails.
///
/// A set has a fixed size. One bit stands for all units of 64 KiB that are a multiple of 8 GiB apart, so it may
/// include ranges that were not written. Thread-safe; only one sync runs at a time.
final class UnsyncedRanges {
    private static final int UNIT_BYTES_LOG2 = 16;
    private static final int WORDS = 2048;
    private static final long UNITS = (long) WORDS * Long.SIZE;

    private volatile AtomicLongArray written = new AtomicLongArray(WORDS);

    /// The ranges that a failed sync may have lost; null if no sync has failed.
    private volatile @Nullable AtomicLongArray lost;

    /// Adds a range. Call it after the write, because a sync that starts earlier may not cover the write.
    void add(long offset, long length) {
        AtomicLongArray set = written;
        long end = endUnit(offset, length);
        for (long unit = offset >> UNIT_BYTES_LOG2; unit < end; unit++) {
            if (!contains(set, unit)) {
                set.accumulateAndGet(word(unit), 1L << unit, (bits, bit) -> bits | bit);
            }
        }
    }

    /// Starts a new set, and returns the one that the next sync covers.
    AtomicLongArray beginSync() {
        AtomicLongArray covered = written;
        written = new AtomicLongArray(WORDS);
        return covered;
    }

    /// Records that a sync has failed. The error may also belong to a write that was made while it ran.
    void syncFailed(AtomicLongArray covered) {
        for (int word = 0; word < WORDS; word++) {
            covered.accumulateAndGet(word, written.get(word), (bits, more) -> bits | more);
        }
        lost = covered;
    }

    /// Whether a sync has failed.
    boolean hasLosses() {
        return lost != null;
    }

    /// Whether a failed sync may have lost a part of a range.
    boolean mayBeLost(long offset, long length) {
        AtomicLongArray set = lost;
        if (set == null) {
            return false;
        }
        long end = endUnit(offset, length);
        for (long unit = offset >> UNIT_BYTES_LOG2; unit < end; unit++) {
            if (contains(set, unit)) {
                return true;
            }
        }
        return false;
    }

    private static long endUnit(long offset, long length) {
        return Math.min(((offset + length - 1) >> UNIT_BYTES_LOG2) + 1, (offset >> UNIT_BYTES_LOG2) + UNITS);
    }

    private static boolean contains(AtomicLongArray set, long unit) {
        return (set.get(word(unit)) & 1L << unit) != 0;
    }

    private static int word(long unit) {
        return (int) (unit / Long.SIZE) & (WORDS - 1);
    }
}
