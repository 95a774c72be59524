package dev.lockstep.block.quorum.vote;

import static dev.lockstep.block.quorum.vote.ChecksumTable.PAGE_BLOCKS;

import dev.lockstep.block.RangeSet;
import java.util.Arrays;
import java.util.BitSet;
import java.util.Map;
import java.util.NavigableMap;
import java.util.TreeMap;

/// Changes of a [ChecksumTable] that are not in its pages yet. Not thread-safe.
///
/// A change takes 8 bytes and needs no page, so scattered writes neither read the table nor fill the memory with it.
final class ChecksumChanges {
    /// The size of a [Page] without its changes, and of its entry in the map.
    private static final int PAGE_OVERHEAD_BYTES = 112;

    /// The changes of one page, oldest first. Each has the index in its upper half, and the checksum in its lower.
    private static final class Page {
        private long[] changes = new long[2];
        private int count;

        void add(int index, int checksum) {
            if (count == 2 * PAGE_BLOCKS) {
                dropOverwritten();
            } else if (count == changes.length) {
                changes = Arrays.copyOf(changes, 2 * count);
            }
            changes[count++] = (long) index << Integer.SIZE | Integer.toUnsignedLong(checksum);
        }

        private void dropOverwritten() {
            int[] latest = new int[PAGE_BLOCKS];
            applyTo(latest);
            BitSet changed = new BitSet(PAGE_BLOCKS);
            Arrays.stream(changes).forEach(it -> changed.set((int) (it >>> Integer.SIZE)));
            count = 0;
            changed.stream().forEach(index -> add(index, latest[index]));
        }

        void applyTo(int[] checksums) {
            for (int at = 0; at < count; at++) {
                checksums[(int) (changes[at] >>> Integer.SIZE)] = (int) changes[at];
            }
        }

        long bytes() {
            return PAGE_OVERHEAD_BYTES + (long) changes.length * Long.BYTES;
        }
    }

    /// The numbers of the pages that have become zero. Their changes in `pages` are later ones.
    final RangeSet zeroed = new RangeSet();

    private final NavigableMap<Long, Page> pages = new TreeMap<>();
    private long bytes;

    /// Returns the memory that the changes take.
    long bytes() {
        return bytes;
    }

    boolean isEmpty() {
        return pages.isEmpty() && zeroed.isEmpty();
    }

    /// Changes `count` checksums of a page, from an index on. With none, the page is only written again.
    void put(long number, int index, int[] checksums, int from, int count) {
        Page page = pages.get(number);
        if (page == null) {
            page = new Page();
            pages.put(number, page);
        } else {
            bytes -= page.bytes();
        }
        for (int at = 0; at < count; at++) {
            page.add(index + at, checksums[from + at]);
        }
        bytes += page.bytes();
    }

    /// Sets the pages from `first` to before `end` to zero.
    void zero(long first, long end) {
        Map<Long, Page> replaced = pages.subMap(first, end);
        bytes -= replaced.values().stream().mapToLong(Page::bytes).sum();
        replaced.clear();
        zeroed.add(first, end);
    }

    /// Turns an earlier version of a page into the changed one.
    void applyTo(long number, int[] checksums) {
        if (zeroed.intersects(number, number + 1)) {
            Arrays.fill(checksums, 0);
        }
        Page page = pages.get(number);
        if (page != null) {
            page.applyTo(checksums);
        }
    }

    /// Returns the numbers of the pages from `first` to before `end` that have changes, or have become zero.
    RangeSet changedPages(long first, long end) {
        RangeSet changed = zeroed.within(first, end);
        pages.subMap(first, end).keySet().forEach(it -> changed.add(it, it + 1));
        return changed;
    }

    /// Returns the numbers of the pages with single changes, in ascending order.
    NavigableMap<Long, ?> pages() {
        return pages;
    }

    /// Removes and returns all zeroed pages, and the changes of up to `count` pages from a number on. After the last
    /// page it continues with the first.
    ChecksumChanges take(long from, int count) {
        ChecksumChanges taken = new ChecksumChanges();
        taken.zeroed.addAll(zeroed);
        zeroed.clear();
        for (NavigableMap<Long, Page> rest = pages.tailMap(from, true).isEmpty() ? pages : pages.tailMap(from, true);
                !rest.isEmpty() && taken.pages.size() < count; ) {
            Map.Entry<Long, Page> next = rest.pollFirstEntry();
            taken.pages.put(next.getKey(), next.getValue());
            bytes -= next.getValue().bytes();
        }
        return taken;
    }
}
