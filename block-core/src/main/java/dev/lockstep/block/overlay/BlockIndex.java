package dev.lockstep.block.overlay;

import java.util.Arrays;
import java.util.Map;
import java.util.TreeMap;
import org.jspecify.annotations.Nullable;

/// A sorted map from disk blocks to their before-images. Not thread-safe.
///
/// Entries are kept in leaves of primitive arrays, and take 16 to 32 bytes each regardless of the
/// size of the disk. A run of zero blocks is one entry.
final class BlockIndex {
    private static final int LEAF_ENTRIES = 128;

    /// An entry: one block of data, or a run of blocks that were zero.
    ///
    /// @param value for data, the slot in the upper and the CRC-32C in the lower 32 bits; for zeroes,
    ///     the negated number of blocks
    record Entry(long block, long value) {
        static Entry data(long block, int slot, int checksum) {
            return new Entry(block, (long) slot << Integer.SIZE | Integer.toUnsignedLong(checksum));
        }

        static Entry zeroes(long block, long end) {
            return new Entry(block, block - end);
        }

        boolean isZero() {
            return value < 0;
        }

        /// The first block after the entry.
        long end() {
            return block + (isZero() ? -value : 1);
        }

        int slot() {
            return (int) (value >>> Integer.SIZE);
        }

        int checksum() {
            return (int) value;
        }
    }

    private static final class Leaf {
        final long[] blocks = new long[LEAF_ENTRIES];
        final long[] values = new long[LEAF_ENTRIES];
        int size;

        Entry get(int index) {
            return new Entry(blocks[index], values[index]);
        }

        /// Returns the index of the last entry that starts at or before `block`; -1 if there is none.
        int floor(long block) {
            int found = Arrays.binarySearch(blocks, 0, size, block);
            return found >= 0 ? found : -found - 2;
        }

        void move(int from, Leaf target, int to, int count) {
            System.arraycopy(blocks, from, target.blocks, to, count);
            System.arraycopy(values, from, target.values, to, count);
        }
    }

    /// Leaves by their first block. None is empty.
    private final TreeMap<Long, Leaf> leaves = new TreeMap<>();

    private long entries;
    private long blocks;

    long entries() {
        return entries;
    }

    /// Returns the number of blocks that the entries cover.
    long blocks() {
        return blocks;
    }

    /// Returns the entry that covers `block`, or else the next one; null if there is none.
    @Nullable
    Entry next(long block) {
        Map.Entry<Long, Leaf> floor = leaves.floorEntry(block);
        if (floor != null) {
            Leaf leaf = floor.getValue();
            int index = leaf.floor(block);
            Entry entry = leaf.get(index);
            if (entry.end() > block) {
                return entry;
            }
            if (index + 1 < leaf.size) {
                return leaf.get(index + 1);
            }
        }
        Map.Entry<Long, Leaf> higher = leaves.higherEntry(block);
        return higher == null ? null : higher.getValue().get(0);
    }

    /// Adds an entry that overlaps no other.
    void add(Entry entry) {
        Map.Entry<Long, Leaf> floor = leaves.floorEntry(entry.block());
        Leaf leaf;
        if (floor != null) {
            leaf = floor.getValue();
        } else {
            leaf = leaves.isEmpty() ? new Leaf() : leaves.pollFirstEntry().getValue();
            leaves.put(entry.block(), leaf);
        }
        int index = leaf.floor(entry.block()) + 1;
        if (leaf.size == LEAF_ENTRIES) {
            Leaf upper = new Leaf();
            upper.size = LEAF_ENTRIES / 2;
            leaf.size -= upper.size;
            leaf.move(leaf.size, upper, 0, upper.size);
            leaves.put(upper.blocks[0], upper);
            if (index > leaf.size) {
                index -= leaf.size;
                leaf = upper;
            }
        }
        leaf.move(index, leaf, index + 1, leaf.size - index);
        leaf.blocks[index] = entry.block();
        leaf.values[index] = entry.value();
        leaf.size++;
        entries++;
        blocks += entry.end() - entry.block();
    }

    /// Removes the blocks `[from, to)`. Returns whether any of them was present.
    boolean remove(long from, long to) {
        boolean removed = false;
        for (Entry entry = next(from); entry != null && entry.block() < to; entry = next(from)) {
            delete(entry);
            if (entry.block() < from) {
                add(Entry.zeroes(entry.block(), from));
            }
            if (entry.end() > to) {
                add(Entry.zeroes(to, entry.end()));
            }
            removed = true;
        }
        return removed;
    }

    private void delete(Entry entry) {
        Leaf leaf = leaves.floorEntry(entry.block()).getValue();
        int index = leaf.floor(entry.block());
        leaf.size--;
        leaf.move(index + 1, leaf, index, leaf.size - index);
        if (index == 0) {
            leaves.remove(entry.block());
            if (leaf.size > 0) {
                leaves.put(leaf.blocks[0], leaf);
            }
        }
        entries--;
        blocks -= entry.end() - entry.block();
    }
}
