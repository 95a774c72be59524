package dev.lockstep.block.journal;

import java.util.BitSet;

/// A 256-byte Bloom filter of the regions in which a sealed segment has runs. It lets a read skip thousands of
/// segments without opening them.
final class SegmentSummary {
    private static final int BITS_LOG2 = 11;

    /// The size of a region, 256 KiB, as a power of two in journal clusters.
    private static final int REGION_SHIFT = 6;

    /// A segment with more runs would set nearly every bit.
    static final int RUNS_MAX = 4096;

    private final BitSet regions = new BitSet(1 << BITS_LOG2);

    /// Returns a summary that matches every range.
    static SegmentSummary everywhere() {
        SegmentSummary all = new SegmentSummary();
        all.regions.set(0, 1 << BITS_LOG2);
        return all;
    }

    private static int bit(long region) {
        // The multiplication spreads adjacent regions, and the same region of other volumes.
        return (int) ((region * 0x9e37_79b9_7f4a_7c15L) >>> (Long.SIZE - BITS_LOG2));
    }

    void add(SavedRun run) {
        long first = run.key() >>> REGION_SHIFT;
        long last = (run.end() - 1) >>> REGION_SHIFT;
        if ((last - first) >>> BITS_LOG2 != 0) {
            regions.set(0, 1 << BITS_LOG2);
            return;
        }
        for (long region = first; region <= last; region++) {
            regions.set(bit(region));
        }
    }

    /// Returns false if there is certainly no run between two keys.
    boolean mayHave(long from, long to) {
        long last = (to - 1) >>> REGION_SHIFT;
        long region = from >>> REGION_SHIFT;
        if ((last - region) >>> BITS_LOG2 != 0) {
            return true;
        }
        while (region <= last && !regions.get(bit(region))) {
            region++;
        }
        return region <= last;
    }
}
