package dev.lockstep.block.file;

import java.util.Objects;
import java.util.concurrent.atomic.AtomicLongArray;
import java.util.concurrent.atomic.AtomicReferenceArray;
import org.jspecify.annotations.Nullable;

/// Tracks the ranges of a file that were written since its last successful sync, and so may be lost if a sync fails.
///
/// A set has a limited size. One bit stands for all units of 64 KiB that are a multiple of 8 GiB apart, so it may
/// include ranges that were not written. Thread-safe; only one sync runs at a time.
final class UnsyncedRanges {
    private static final int UNIT_BYTES_LOG2 = 16;
    private static final int PAGE_WORDS = 32;
    private static final int WORDS = 2048;
    private static final long UNITS = (long) WORDS * Long.SIZE;

    private volatile UnitSet written = new UnitSet();

    /// The ranges that a failed sync may have lost; null if no sync has failed.
    private volatile @Nullable UnitSet lost;

    /// A set of units. Every sync needs a new one, so its pages are allocated on demand.
    static final class UnitSet {
        private final AtomicReferenceArray<@Nullable AtomicLongArray> pages =
                new AtomicReferenceArray<>(WORDS / PAGE_WORDS);

        private long get(int word) {
            AtomicLongArray page = pages.get(word / PAGE_WORDS);
            return page == null ? 0 : page.get(word % PAGE_WORDS);
        }

        private void add(int word, long bits) {
            if ((get(word) & bits) != bits) {
                AtomicLongArray page =
                        pages.updateAndGet(word / PAGE_WORDS, it -> it == null ? new AtomicLongArray(PAGE_WORDS) : it);
                Objects.requireNonNull(page).accumulateAndGet(word % PAGE_WORDS, bits, (old, more) -> old | more);
            }
        }
    }

    /// Adds a range. Call it after the write, because a sync that starts earlier may not cover the write.
    void add(long offset, long length) {
        UnitSet set = written;
        long end = endUnit(offset, length);
        for (long unit = offset >> UNIT_BYTES_LOG2; unit < end; unit++) {
            set.add(word(unit), 1L << unit);
        }
    }

    /// Starts a new set, and returns the one that the next sync covers.
    UnitSet beginSync() {
        UnitSet covered = written;
        written = new UnitSet();
        return covered;
    }

    /// Records that a sync has failed. The error may also belong to a write that was made while it ran.
    void syncFailed(UnitSet covered) {
        for (int word = 0; word < WORDS; word++) {
            covered.add(word, written.get(word));
        }
        lost = covered;
    }

    /// Whether a sync has failed.
    boolean hasLosses() {
        return lost != null;
    }

    /// Whether a failed sync may have lost a part of a range.
    boolean mayBeLost(long offset, long length) {
        UnitSet set = lost;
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

    private static boolean contains(UnitSet set, long unit) {
        return (set.get(word(unit)) & 1L << unit) != 0;
    }

    private static int word(long unit) {
        return (int) (unit / Long.SIZE) & (WORDS - 1);
    }
}
