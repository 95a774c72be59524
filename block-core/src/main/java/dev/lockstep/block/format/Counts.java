package dev.lockstep.block.format;

import dev.lockstep.block.BlockException;
import java.util.NavigableMap;
import java.util.TreeMap;
import org.jspecify.annotations.Nullable;

/// An unsigned counter for each cluster of a file. Pages in which all counters are 0 take no memory.
/// Not thread-safe.
public final class Counts {
    private static final int PAGE_BITS = 12;

    /// The number of clusters in a page.
    public static final int PAGE_CLUSTERS = 1 << PAGE_BITS;

    private static final int NARROW_MAX = 255;

    /// The approximate memory overhead of a page.
    private static final int OVERHEAD_BYTES = 96;

    private final MemoryBudget budget;
    private final NavigableMap<Long, Page> pages = new TreeMap<>();
    private @Nullable Page last;

    /// The number of the page that the last lookup missed, or -1.
    private long absent = -1;

    /// Counters are bytes until one overflows; the page then switches to longs.
    private static final class Page {
        final long number;
        byte[] narrow = new byte[PAGE_CLUSTERS];
        long @Nullable [] wide;

        Page(long number) {
            this.number = number;
        }

        long get(int index) {
            return wide == null ? Byte.toUnsignedLong(narrow[index]) : wide[index];
        }
    }

    /// Creates counters that are all 0.
    public Counts(MemoryBudget budget) {
        this.budget = budget;
    }

    /// Returns a cluster's counter.
    public long get(long cluster) {
        Page page = page(cluster >> PAGE_BITS);
        return page == null ? 0 : page.get(index(cluster));
    }

    /// Sets a cluster's counter.
    public void set(long cluster, long count) throws BlockException {
        Page page = page(cluster >> PAGE_BITS);
        if (page == null) {
            if (count == 0) {
                return;
            }
            budget.take(PAGE_CLUSTERS + OVERHEAD_BYTES);
            page = new Page(cluster >> PAGE_BITS);
            pages.put(page.number, page);
            last = page;
            absent = -1;
        }
        if (page.wide == null && Long.compareUnsigned(count, NARROW_MAX) > 0) {
            widen(page);
        }
        if (page.wide == null) {
            page.narrow[index(cluster)] = (byte) count;
        } else {
            page.wide[index(cluster)] = count;
        }
    }

    /// Adds to a cluster's counter.
    public void add(long cluster, long more) throws BlockException {
        Page page = page(cluster >> PAGE_BITS);
        if (page != null && page.wide == null) {
            int index = index(cluster);
            long count = Byte.toUnsignedLong(page.narrow[index]) + more;
            if (count >= 0 && count <= NARROW_MAX) {
                page.narrow[index] = (byte) count;
                return;
            }
        }
        set(cluster, get(cluster) + more);
    }

    /// Returns the first cluster of the first allocated page that ends after `cluster`, or -1.
    public long nextPage(long cluster) {
        Long number = pages.ceilingKey(cluster >> PAGE_BITS);
        return number == null ? -1 : number << PAGE_BITS;
    }

    private void widen(Page page) throws BlockException {
        budget.take((long) PAGE_CLUSTERS * Long.BYTES);
        long[] wide = new long[PAGE_CLUSTERS];
        for (int index = 0; index < PAGE_CLUSTERS; index++) {
            wide[index] = Byte.toUnsignedLong(page.narrow[index]);
        }
        page.wide = wide;
        page.narrow = new byte[0];
    }

    private @Nullable Page page(long number) {
        if (last == null || last.number != number) {
            Page found = number == absent ? null : pages.get(number);
            if (found == null) {
                absent = number;
                return null;
            }
            last = found;
        }
        return last;
    }

    private static int index(long cluster) {
        return (int) cluster & (PAGE_CLUSTERS - 1);
    }
}
