package dev.lockstep.block.qcow2;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.L2Entry;
import dev.lockstep.block.qcow2.table.Entry;
import dev.lockstep.block.qcow2.table.Freed;
import dev.lockstep.block.qcow2.table.Mapping;
import dev.lockstep.block.qcow2.table.Mappings;
import java.nio.ByteBuffer;
import java.util.Set;

/// Zeroes and discards clusters by changing their mappings. The caller holds them exclusively.
///
/// As in QEMU, a zeroed range becomes zero clusters even without a backing file, so that a later
/// backing file cannot show through. A discard does the same, except that it leaves unallocated
/// clusters alone if there is no backing file.
///
/// Version 2 has no zero clusters. There, a cluster can be deallocated only if there is no backing
/// file; otherwise the gate falls back to writing zeroes.
///
/// A raw external data file must always match the virtual disk, so zeroes are written to that file and
/// the mappings do not change.
final class ClusterEraser {
    private final Image image;
    private final Mappings mappings;
    private final Geometry geometry;
    private final boolean hasZero;

    ClusterEraser(Image image) {
        this.image = image;
        mappings = image.tables().mappings();
        geometry = image.tables().geometry();
        hasZero = image.tables().header().current().version() >= 3;
    }

    /// @throws BlockException with `UNSUPPORTED` if [#zero] would have to write zeroes
    void checkZero(long offset, long length) throws BlockException {
        if (!hasZero && image.hasBacking()) {
            throw BlockException.at(
                    Kind.UNSUPPORTED,
                    image.tables().file().gate(),
                    "zero",
                    offset,
                    length,
                    "images of version 2 have no zero clusters");
        }
    }

    /// Zeroes a range: whole clusters through their mappings, and the rest by writing.
    ///
    /// @param toEnd whether the range reaches the end of the disk, and so covers its last cluster
    void zero(long offset, long length, boolean toEnd, Set<WriteFlag> flags, ClusterWriter writer)
            throws BlockException {
        if (image.rawData()) {
            image.data().zero(offset, length, flags);
            return;
        }
        int unit = geometry.subclusterBytes();
        boolean unmap = flags.contains(WriteFlag.MAY_UNMAP);
        long end = offset + length;
        long first = Math.min((offset + unit - 1) & -unit, end);
        long last = toEnd ? end : Math.max(end & -unit, first);
        zeroPart(offset, first, toEnd && first == end, unmap, writer);
        zeroWhole(first, last, toEnd, unmap, writer);
        zeroPart(last, end, false, unmap, writer);
    }

    /// Zeroes part of a subcluster. Uses the mapping if the rest of it already reads as zeroes.
    private void zeroPart(long from, long to, boolean toEnd, boolean unmap, ClusterWriter writer)
            throws BlockException {
        if (from == to) {
            return;
        }
        long start = from & -geometry.subclusterBytes();
        long end = start + geometry.subclusterBytes();
        Mapping found = mappings.lookup(from, 1);
        if ((found instanceof Mapping.Zero || found instanceof Mapping.Unallocated)
                && image.isHole(start, from)
                && (toEnd || image.isHole(to, end))) {
            zeroWhole(start, end, false, unmap, writer);
        } else {
            writeZeroes(from, to, writer);
        }
    }

    private void zeroWhole(long first, long last, boolean toEnd, boolean unmap, ClusterWriter writer)
            throws BlockException {
        long lastWhole = toEnd ? last : geometry.clusterStart(last);
        for (long at = first; at < last; ) {
            Mapping found = mappings.lookup(at, last - at);
            boolean done = switch (found) {
                case Mapping.Zero zero -> !unmap || isGivenUp(zero);
                case Mapping.Unallocated _ -> !hasZero;
                default -> false;
            };
            long next = at + found.length();
            if (!done && at == geometry.clusterStart(at) && at < lastWhole) {
                next = Math.min(geometry.clusterEnd(next), lastWhole);
                erase(at, next, unmap, unmap ? Freed.REQUEST : Freed.OTHER);
            } else if (!done) {
                next = Math.min(geometry.clusterStart(at) + geometry.clusterBytes(), last);
                zeroSome(at, next, writer);
            }
            at = next;
        }
    }

    /// Zeroes some subclusters of a cluster.
    private void zeroSome(long from, long to, ClusterWriter writer) throws BlockException {
        Entry before = mappings.entry(from);
        if (before.isCompressed()) {
            writeZeroes(from, to, writer);
        } else {
            mappings.set(from, partlyZeroed(before, from, to), Freed.OTHER);
        }
    }

    /// Deallocates whole clusters. They then read as zeroes, if the format version allows it.
    void discard(long offset, long length) throws BlockException {
        if (image.rawData()) {
            image.data().zero(offset, length, image.discards() ? WriteFlag.UNMAP : WriteFlag.NONE);
            return;
        }
        if (!hasZero && image.hasBacking()) {
            return;
        }
        for (long at = offset; at < offset + length; ) {
            Mapping found = mappings.lookup(at, offset + length - at);
            boolean done = switch (found) {
                case Mapping.Zero zero -> isGivenUp(zero);
                case Mapping.Unallocated _ ->
                    !image.hasBacking() && !mappings.entry(at).isOwned();
                default -> false;
            };
            long next = at + found.length();
            if (!done) {
                next = geometry.clusterEnd(next);
                erase(geometry.clusterStart(at), next, true, Freed.REQUEST);
            }
            at = next;
        }
    }

    /// Returns whether a discard has nothing to do: the cluster is unallocated, or must stay allocated.
    private boolean isGivenUp(Mapping.Zero zero) {
        return !zero.allocated() || image.keepsPlaces();
    }

    /// Erases whole clusters that have the same kind of entry and are contiguous in the file. A cluster
    /// that stays allocated may be discarded in the file at once, because zeroes are correct after any
    /// crash.
    private void erase(long start, long end, boolean unmap, Freed why) throws BlockException {
        Entry first = mappings.entry(start);
        mappings.change(start, end, (before, _) -> zeroed(before, unmap), why);
        boolean kept = image.dataElsewhere() || zeroed(first, unmap).isOwned();
        if (why == Freed.REQUEST && image.discards() && first.isOwned() && kept) {
            long place = image.dataElsewhere() ? start : first.host();
            image.data().release(place, geometry.clusterEnd(end) - start);
        }
    }

    private Entry zeroed(Entry before, boolean unmap) {
        if (!hasZero) {
            return Entry.NONE;
        }
        boolean keeps = unmap ? staysAllocated(before) : before.isOwned();
        return keeps ? zero(before) : Entry.ZERO;
    }

    /// Returns whether a discarded cluster stays allocated (`discard-no-unref`).
    private boolean staysAllocated(Entry before) {
        return image.keepsPlaces() && before.isOwned();
    }

    /// Returns the entry for a preallocated zero cluster.
    private static Entry zero(Entry before) {
        return new Entry(before.word(), L2Entry.ALL_ZERO);
    }

    private Entry partlyZeroed(Entry before, long from, long to) {
        int unit = geometry.subclusterBytes();
        long inCluster = from - geometry.clusterStart(from);
        int first = (int) (inCluster / unit);
        int end = (int) Math.ceilDiv(inCluster + to - from, unit);
        long touched = (1L << end) - (1L << first);
        return new Entry(before.word(), (before.bitmap() & ~touched) | (touched << Geometry.SUBCLUSTERS));
    }

    private void writeZeroes(long from, long to, ClusterWriter writer) throws BlockException {
        writer.write(from, ByteBuffer.allocate((int) (to - from)));
    }
}
