package dev.lockstep.block.qcow2.table;

import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.L2Entry;
import org.jspecify.annotations.Nullable;

/// Reads and writes standard and extended L2 entries in slices.
///
/// @param dataElsewhere whether guest data is in an external data file, which has no refcounts
record Entries(Geometry geometry, boolean dataElsewhere) {
    /// The state of a subcluster.
    enum State {
        UNALLOCATED,
        ZERO,
        DATA
    }

    /// The entry whose first word is at an index.
    Entry get(Slice slice, int at) {
        if (geometry.extended()) {
            return extended(slice, at);
        }
        long word = slice.word(at);
        if (L2Entry.isCompressed(word)) {
            return new Entry(word, 0);
        }
        if ((word & L2Entry.ZERO) != 0) {
            return new Entry(word & ~L2Entry.ZERO, L2Entry.ALL_ZERO);
        }
        boolean allocated = L2Entry.offset(word) != 0 || isElsewhere(word);
        return new Entry(word, allocated ? L2Entry.ALL_ALLOCATED : 0);
    }

    private static Entry extended(Slice slice, int at) {
        while (true) {
            int changes = slice.changes();
            long word = slice.word(at);
            long bitmap = slice.word(at + 1);
            if ((changes & 1) == 0 && slice.changes() == changes) {
                return new Entry(word, L2Entry.isCompressed(word) ? 0 : bitmap);
            }
        }
    }

    /// Writes the entry whose first word is at an index.
    void put(Slice slice, int at, Entry entry) {
        if (geometry.extended()) {
            slice.words(at, entry.word(), entry.bitmap());
        } else if (!entry.isCompressed() && entry.bitmap() == L2Entry.ALL_ZERO) {
            slice.word(at, entry.word() | L2Entry.ZERO);
        } else {
            slice.word(at, entry.word());
        }
    }

    /// Returns whether the entry for the guest offset `guest` is invalid. In an external data file, the
    /// host offset must equal the guest offset.
    boolean isDamaged(Entry entry, long guest) {
        boolean misplaced = isPlaced(entry) && entry.host() != guest;
        if (dataElsewhere && (misplaced || entry.isCompressed())) {
            return true;
        }
        boolean placeless = (entry.bitmap() & L2Entry.ALL_ALLOCATED) != 0 && !isPlaced(entry);
        return placeless || L2Entry.isDamaged(entry.word(), geometry) || L2Entry.isDamagedBitmap(entry.bitmap());
    }

    /// Returns the state of the subcluster that contains a guest offset.
    State state(Entry entry, long offset) {
        int inCluster = (int) offset & (geometry.clusterBytes() - 1);
        int part = inCluster / geometry.subclusterBytes();
        if ((entry.bitmap() >>> (Geometry.SUBCLUSTERS + part) & 1) != 0) {
            return State.ZERO;
        }
        return (entry.bitmap() >>> part & 1) != 0 ? State.DATA : State.UNALLOCATED;
    }

    /// Returns the host clusters that `before` references and `after` does not, or null.
    @Nullable
    HostRange unmapped(Entry before, Entry after) {
        if (before.isCompressed()) {
            return before.word() == after.word() ? null : compressed(before.word());
        }
        long host = before.host();
        return host == 0 || host == after.host() || dataElsewhere ? null : new HostRange(geometry.cluster(host), 1);
    }

    private HostRange compressed(long word) {
        long host = L2Entry.compressedOffset(word, geometry.clusterBits());
        int bytes = L2Entry.compressedBytes(word, geometry.clusterBits());
        long first = geometry.cluster(host);
        return new HostRange(first, geometry.cluster(host + bytes - 1) - first + 1);
    }

    private boolean isPlaced(Entry entry) {
        return entry.host() != 0 || isElsewhere(entry.word());
    }

    private boolean isElsewhere(long word) {
        return dataElsewhere && L2Entry.isCopied(word);
    }
}
