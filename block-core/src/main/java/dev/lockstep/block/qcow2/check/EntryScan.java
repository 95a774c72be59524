package dev.lockstep.block.qcow2.check;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.Findings;
import dev.lockstep.block.qcow2.layout.Feature;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.layout.L2Entry;

/// Validates L2 entries and counts their references.
final class EntryScan implements L2Visitor {
    private final Header header;
    private final Geometry geometry;
    private final Findings findings;
    private final References references;
    private final boolean external;
    private final boolean repairing;
    private final int words;
    private final long ordinaryOffsets;

    private long allocated;
    private long fragmented;
    private long compressed;
    private long wrongFlags;
    private long lost;

    /// Where the cluster after the last one would be if it were not fragmented, or 0.
    private long contiguous;

    /// @param repairing whether invalid entries are fixed or dropped
    EntryScan(CheckedFile image, Findings findings, References references, boolean repairing) {
        header = image.header();
        geometry = image.geometry();
        this.findings = findings;
        this.references = references;
        this.repairing = repairing;
        external = header.has(Feature.EXTERNAL_DATA);
        words = geometry.entryWords();
        ordinaryOffsets = L2Entry.OFFSET_MASK & -geometry.clusterBytes();
    }

    long allocated() {
        return allocated;
    }

    long fragmented() {
        return fragmented;
    }

    long compressed() {
        return compressed;
    }

    /// Returns the number of corruptions that are only a mismatch of COPIED flag and refcount.
    long wrongFlags() {
        return wrongFlags;
    }

    /// Returns the number of data clusters that are missing from the file.
    long lost() {
        return lost;
    }

    @Override
    public long activeEntry(long word) {
        long refcount = references.recorded(geometry.cluster(L2Entry.offset(word)));
        if (L2Entry.isCopied(word) != (refcount == 1)) {
            wrongFlags++;
            findings.corruption("L1 entry 0x%x: COPIED, and the refcount is %d".formatted(word, refcount));
        }
        return word;
    }

    @Override
    public boolean table(long[] table, long offset, long tables, boolean active) throws BlockException {
        boolean changed = false;
        contiguous = 0;
        for (int at = 0; at < table.length; at += words) {
            long word = table[at];
            long bitmap = geometry.extended() ? table[at + 1] : 0;
            if ((word == 0 && bitmap == 0) || isOrdinary(word, bitmap, tables, active)) {
                continue;
            }
            Entry entry = new Entry(offset + (long) at * Long.BYTES, word, bitmap);
            Entry wanted =
                    L2Entry.isCompressed(word) ? compressed(entry, tables, active) : standard(entry, tables, active);
            if (repairing && !wanted.equals(entry)) {
                table[at] = wanted.word;
                if (geometry.extended()) {
                    table[at + 1] = wanted.bitmap;
                }
                changed = true;
            }
        }
        return changed;
    }

    /// The fast path: handles a valid entry for an ordinary data cluster. Determines the speed of
    /// checking large images.
    private boolean isOrdinary(long word, long bitmap, long tables, boolean active) throws BlockException {
        long offset = word & ordinaryOffsets;
        long cluster = geometry.cluster(offset);
        boolean copied = L2Entry.isCopied(word);
        if ((word & ~L2Entry.COPIED) != offset
                || offset == 0
                || bitmap != 0
                || external
                || cluster >= references.clusters()
                || (active && copied != (references.recorded(cluster) == 1))) {
            return false;
        }
        if (active) {
            place(offset);
        }
        references.addCluster(cluster, tables);
        return true;
    }

    /// @param at the entry's file offset
    private record Entry(long at, long word, long bitmap) {
        Entry with(long changed) {
            return new Entry(at, changed, bitmap);
        }

        Entry withBitmap(long changed) {
            return new Entry(at, word, changed);
        }
    }

    /// @return the corrected entry
    private Entry compressed(Entry entry, long tables, boolean active) throws BlockException {
        if (external) {
            findings.corruption("the L2 entry at 0x%x is compressed, which is not allowed with an external data file"
                    .formatted(entry.at));
            return withoutData(entry);
        }
        Entry wanted = entry;
        if (L2Entry.isCopied(entry.word) || entry.bitmap != 0) {
            findings.corruption("the L2 entry at 0x%x is not a valid compressed cluster: 0x%x 0x%x"
                    .formatted(entry.at, entry.word, entry.bitmap));
            wanted = entry.with(entry.word & ~L2Entry.COPIED).withBitmap(0);
        }
        if (active) {
            allocated++;
            compressed++;
            fragmented++;
        }
        int bits = geometry.clusterBits();
        long start = L2Entry.compressedOffset(entry.word, bits);
        int bytes = L2Entry.compressedBytes(entry.word, bits);
        return references.add("a compressed cluster", start, bytes, tables) ? wanted : withoutData(entry);
    }

    /// @return the corrected entry
    private Entry standard(Entry entry, long tables, boolean active) throws BlockException {
        Entry wanted = entry;
        long offset = L2Entry.offset(entry.word);
        boolean hasPlace = offset != 0 || (external && L2Entry.isCopied(entry.word));
        if (hasReservedBits(entry.word)) {
            findings.corruption("the L2 entry at 0x%x has reserved bits set: 0x%x".formatted(entry.at, entry.word));
            wanted = entry.with(
                    entry.word & (L2Entry.COPIED | L2Entry.OFFSET_MASK | (geometry.extended() ? 0 : L2Entry.ZERO)));
        }
        long bitmap = impossibleSubclusters(entry.bitmap, hasPlace);
        if (bitmap != 0) {
            findings.corruption("the L2 entry at 0x%x has an invalid subcluster bitmap: 0x%x 0x%x"
                    .formatted(entry.at, entry.word, entry.bitmap));
            wanted = wanted.withBitmap(entry.bitmap & ~bitmap);
        }
        if (!hasPlace) {
            return wanted;
        }
        if (active) {
            place(offset);
        }
        return located(wanted, tables, active);
    }

    /// @return the corrected form of an entry that has a host offset
    private Entry located(Entry entry, long tables, boolean active) throws BlockException {
        long offset = L2Entry.offset(entry.word);
        if (geometry.clusterStart(offset) != offset) {
            findings.corruption("the L2 entry at 0x%x is not aligned: 0x%x".formatted(entry.at, entry.word));
            return withoutOffset(entry);
        }
        if (external) {
            return entry;
        }
        if (!references.add("a cluster", offset, geometry.clusterBytes(), tables)) {
            return withoutOffset(entry);
        }
        long refcount = references.recorded(geometry.cluster(offset));
        if (active && L2Entry.isCopied(entry.word) != (refcount == 1)) {
            wrongFlags++;
            findings.corruption("the L2 entry at 0x%x is 0x%x: COPIED, and the refcount is %d"
                    .formatted(entry.at, entry.word, refcount));
        }
        return entry;
    }

    /// Removes the host offset. Zero and unallocated parts keep their state.
    private Entry withoutOffset(Entry entry) {
        if (geometry.extended()) {
            long data = entry.bitmap & L2Entry.ALL_ALLOCATED;
            lost += data == 0 ? 0 : 1;
            return new Entry(entry.at, 0, (entry.bitmap | data << Integer.SIZE) & L2Entry.ALL_ZERO);
        }
        return (entry.word & L2Entry.ZERO) != 0 ? entry.with(L2Entry.ZERO) : withoutData(entry);
    }

    /// Turns lost data into zeroes, so that older data from the backing file does not appear. Version 2
    /// cannot express this.
    private Entry withoutData(Entry entry) {
        lost++;
        if (geometry.extended()) {
            return new Entry(entry.at, 0, L2Entry.ALL_ZERO);
        }
        return entry.with(header.version() < 3 ? 0 : L2Entry.ZERO);
    }

    private void place(long offset) {
        allocated++;
        fragmented += contiguous != 0 && offset != contiguous ? 1 : 0;
        contiguous = offset + geometry.clusterBytes();
    }

    private boolean hasReservedBits(long word) {
        long aligned = word & ~L2Entry.OFFSET_MASK;
        return L2Entry.isDamaged(aligned, geometry);
    }

    /// Returns the invalid bits of a subcluster bitmap.
    private long impossibleSubclusters(long bitmap, boolean hasPlace) {
        long both = bitmap & (bitmap >>> 32) & L2Entry.ALL_ALLOCATED;
        return hasPlace ? both : bitmap & L2Entry.ALL_ALLOCATED;
    }
}
