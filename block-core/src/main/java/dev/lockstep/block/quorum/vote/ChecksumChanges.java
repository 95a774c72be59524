package dev.lockstep.block.quorum.vote;

import static dev.lockstep.block.quorum.vote.ChecksumTable.PAGE_BLOCKS;

import dev.lockstep.block.RangeSet;
import java.util.Arrays;
import java.util.BitSet;
import java.util.Collection;
import java.util.List;
import java.util.NavigableMap;
import java.util.TreeMap;
import java.util.stream.LongStream;

/// Changes of a [ChecksumTable] that are not in its pages yet. Not thread-safe.
///
/// A change takes 8 bytes and needs no page, so scattered writes neither read the table nor fill the memory with it.
/// Neighbouring pages share a list. With a list for each, those of 1 TiB alone would use up the budget.
final class ChecksumChanges {
    private static final int GROUP_PAGES = 16;
    private static final int GROUP_BLOCKS = GROUP_PAGES * PAGE_BLOCKS;

    /// The size of a [Group] without its changes, and of its entry in the map.
    private static final int GROUP_OVERHEAD_BYTES = 112;

    /// The changes of consecutive pages.
    private static final class Group {
        final long firstPage;

        /// Oldest first. Each has the block's index within the group in its upper half, and the checksum in its lower.
        private long[] changes = new long[2];

        private int count;

        /// A bit for each page that has changes.
        int changedPages;

        Group(long firstPage) {
            this.firstPage = firstPage;
        }

        private static int indexOf(long change) {
            return (int) (change >>> Integer.SIZE);
        }

        void add(int index, int checksum) {
            if (count == 2 * GROUP_BLOCKS) {
                dropObsolete();
            } else if (count == changes.length) {
                changes = Arrays.copyOf(changes, 2 * count);
            }
            changes[count++] = (long) index << Integer.SIZE | Integer.toUnsignedLong(checksum);
        }

        /// Keeps only the last change of each block in `changedPages`.
        void dropObsolete() {
            BitSet seen = new BitSet(GROUP_BLOCKS);
            int first = count;
            for (int at = count - 1; at >= 0; at--) {
                int index = indexOf(changes[at]);
                if (hasChanges(firstPage + index / PAGE_BLOCKS) && !seen.get(index)) {
                    seen.set(index);
                    changes[--first] = changes[at];
                }
            }
            count -= first;
            System.arraycopy(changes, first, changes, 0, count);
        }

        int bitOf(long page) {
            return 1 << (page - firstPage);
        }

        boolean hasChanges(long page) {
            return (changedPages & bitOf(page)) != 0;
        }

        /// Returns the numbers of the group's pages from `first` to before `end` that have changes.
        LongStream pages(long first, long end) {
            return LongStream.range(Math.max(first, firstPage), Math.min(end, firstPage + GROUP_PAGES))
                    .filter(this::hasChanges);
        }

        void applyTo(long page, int[] checksums) {
            for (int at = 0; at < count; at++) {
                if (indexOf(changes[at]) / PAGE_BLOCKS == page - firstPage) {
                    checksums[indexOf(changes[at]) % PAGE_BLOCKS] = (int) changes[at];
                }
            }
        }

        long bytes() {
            return GROUP_OVERHEAD_BYTES + (long) changes.length * Long.BYTES;
        }
    }

    /// The numbers of the pages that have become zero. Their changes in `groups` are later ones.
    final RangeSet zeroed = new RangeSet();

    /// The groups that have changes, by their first page.
    private final NavigableMap<Long, Group> groups = new TreeMap<>();

    private long bytes;

    /// Returns the memory that the changes take.
    long bytes() {
        return bytes;
    }

    boolean isEmpty() {
        return groups.isEmpty() && zeroed.isEmpty();
    }

    private static long groupOf(long page) {
        return page - page % GROUP_PAGES;
    }

    private Collection<Group> groupsOf(long first, long end) {
        return groups.subMap(groupOf(first), end).values();
    }

    /// Changes `count` checksums of a page, from an index on.
    void put(long number, int index, int[] checksums, int from, int count) {
        Group group = groups.computeIfAbsent(groupOf(number), Group::new);
        bytes -= group.changedPages == 0 ? 0 : group.bytes();
        group.changedPages |= group.bitOf(number);
        for (int at = 0; at < count; at++) {
            group.add((int) (number - group.firstPage) * PAGE_BLOCKS + index + at, checksums[from + at]);
        }
        bytes += group.bytes();
    }

    /// Sets the pages from `first` to before `end` to zero.
    void zero(long first, long end) {
        for (Group group : List.copyOf(groupsOf(first, end))) {
            int dropped = group.pages(first, end).mapToInt(group::bitOf).sum();
            group.changedPages &= ~dropped;
            if (group.changedPages == 0) {
                groups.remove(group.firstPage);
                bytes -= group.bytes();
            } else if (dropped != 0) {
                group.dropObsolete();
            }
        }
        zeroed.add(first, end);
    }

    /// Turns an earlier version of a page into the changed one.
    void applyTo(long number, int[] checksums) {
        if (zeroed.intersects(number, number + 1)) {
            Arrays.fill(checksums, 0);
        }
        Group group = groups.get(groupOf(number));
        if (group != null && group.hasChanges(number)) {
            group.applyTo(number, checksums);
        }
    }

    /// Returns the numbers of the pages from `first` to before `end` that have changes, or have become zero.
    RangeSet changedPages(long first, long end) {
        RangeSet changed = zeroed.within(first, end);
        groupsOf(first, end).forEach(group -> group.pages(first, end).forEach(it -> changed.add(it, it + 1)));
        return changed;
    }

    /// Returns the numbers of the pages with single changes, in ascending order.
    long[] pages() {
        return groups.values().stream()
                .flatMapToLong(it -> it.pages(0, Long.MAX_VALUE))
                .toArray();
    }

    /// Removes and returns all zeroed pages, and the changes of about `count` pages from a number on. After the last
    /// page it continues with the first.
    ChecksumChanges take(long from, int count) {
        ChecksumChanges taken = new ChecksumChanges();
        taken.zeroed.addAll(zeroed);
        zeroed.clear();
        NavigableMap<Long, Group> rest = groups.ceilingKey(from) == null ? groups : groups.tailMap(from, true);
        for (int pages = 0; !rest.isEmpty() && pages < count; ) {
            Group next = rest.pollFirstEntry().getValue();
            taken.groups.put(next.firstPage, next);
            bytes -= next.bytes();
            pages += Integer.bitCount(next.changedPages);
        }
        return taken;
    }
}
