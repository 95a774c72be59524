package dev.lockstep.repagent.hub;

import java.util.BitSet;

/// Roughly where a complete segment has runs, in 256 bytes: so who looks at the past opens none of
/// the thousands of files that have nothing for it.
final class Places {
    private static final int BITS_LOG2 = 11;

    /// 256 KiB in clusters of a segment, as a power of two.
    private static final int REGION_SHIFT = 6;

    /// A segment with more runs is nearly everywhere.
    static final int RUNS_MAX = 4096;

    private final BitSet regions = new BitSet(1 << BITS_LOG2);

    /// Of a segment that may have runs anywhere.
    static Places everywhere() {
        Places all = new Places();
        all.regions.set(0, 1 << BITS_LOG2);
        return all;
    }

    private static int bit(long region) {
        // Neighbours, and the same regions of other volumes, have other bits.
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

    /// Whether there may be a run between two keys; false if there is none.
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
