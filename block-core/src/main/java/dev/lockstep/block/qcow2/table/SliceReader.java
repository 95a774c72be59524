package dev.lockstep.block.qcow2.table;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.L2Entry;

/// Finds and validates the entries of guest offsets in L2 slices. Takes no lock.
///
/// @param sliceEntries the number of entries in a slice
record SliceReader(HostFile file, Geometry geometry, MetadataPlaces places, Entries entries, int sliceEntries) {
    /// Returns the uniform mapping that starts at `offset`, for at most `length` bytes.
    Mapping map(Slice slice, long offset, long length) throws BlockException {
        Entry entry = entryOf(slice, offset);
        long inCluster = offset & (geometry.clusterBytes() - 1);
        if (L2Entry.isCompressed(entry.word())) {
            return new Mapping.Compressed(
                    Math.min(length, geometry.clusterBytes() - inCluster),
                    L2Entry.compressedOffset(entry.word(), geometry.clusterBits()),
                    L2Entry.compressedBytes(entry.word(), geometry.clusterBits()));
        }
        long unit = geometry.subclusterBytes();
        Entries.State state = entries.state(entry, offset);
        boolean placed = entries.dataElsewhere() ? entry.isOwned() : entry.host() != 0;
        long host = entry.host() + inCluster;
        long covered = unit - (offset & (unit - 1));
        long sliceEnd = sliceEnd(offset);
        while (covered < length && offset + covered < sliceEnd) {
            long next = offset + covered;
            if ((next & (geometry.clusterBytes() - 1)) == 0) {
                Entry following = entryOf(slice, next);
                boolean alike = !L2Entry.isCompressed(following.word())
                        && following.isOwned() == entry.isOwned()
                        && (placed ? following.host() == host + covered : following.host() == 0);
                if (!alike) {
                    break;
                }
                entry = following;
            }
            if (entries.state(entry, next) != state) {
                break;
            }
            covered += unit;
        }
        long alike = Math.min(covered, length);
        return switch (state) {
            case UNALLOCATED -> new Mapping.Unallocated(alike);
            case ZERO -> new Mapping.Zero(alike, entry.isOwned(), placed ? host : -1);
            case DATA -> {
                checkPlace(offset, host, alike);
                yield new Mapping.Data(alike, host, entry.isOwned());
            }
        };
    }

    /// Rejects a host range past the end of the file, where a write would grow it arbitrarily, or one
    /// that overlaps a table.
    private void checkPlace(long offset, long host, long length) throws BlockException {
        if (entries.dataElsewhere()) {
            return;
        }
        long first = geometry.cluster(host);
        long count = geometry.cluster(host + length - 1) - first + 1;
        if (first << geometry.clusterBits() >= file.size() || places.touches(first, count)) {
            String what = "the guest's cluster at 0x%x lies at 0x%x"
                    .formatted(geometry.clusterStart(offset), geometry.clusterStart(host));
            throw places.touches(first, count)
                    ? file.corrupt(what + ", which overlaps a metadata table")
                    : file.beyondEnd(what);
        }
    }

    Entry entryOf(Slice slice, long offset) throws BlockException {
        Entry entry = entries.get(slice, wordIndex(offset));
        long cluster = geometry.clusterStart(offset);
        if (entries.isDamaged(entry, cluster)) {
            throw file.corrupt("the L2 entry of the guest's cluster at 0x%x is 0x%x".formatted(cluster, entry.word()));
        }
        return entry;
    }

    long sliceNumber(long offset) {
        return (offset >>> geometry.clusterBits()) / sliceEntries;
    }

    /// Returns the end of the range that the slice for an offset maps.
    long sliceEnd(long offset) {
        return ((sliceNumber(offset) + 1) * sliceEntries) << geometry.clusterBits();
    }

    int wordIndex(long offset) {
        return (int) ((offset >>> geometry.clusterBits()) % sliceEntries) * geometry.entryWords();
    }
}
