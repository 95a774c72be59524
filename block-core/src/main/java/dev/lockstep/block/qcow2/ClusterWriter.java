package dev.lockstep.block.qcow2;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.graph.Step;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.L2Entry;
import dev.lockstep.block.qcow2.table.Allocated;
import dev.lockstep.block.qcow2.table.Entry;
import dev.lockstep.block.qcow2.table.Freed;
import dev.lockstep.block.qcow2.table.HostRange;
import dev.lockstep.block.qcow2.table.Mapping;
import dev.lockstep.block.qcow2.table.Mappings;
import dev.lockstep.block.qcow2.table.Tables;
import java.nio.ByteBuffer;

/// Performs allocating writes. The caller holds the clusters exclusively.
///
/// The mapped part of a new cluster is written completely. What the request does not cover is copied
/// from the old contents, unless both they and the new cluster are known to be zero. With extended L2
/// entries, a previously unallocated cluster maps only the subclusters that are written.
final class ClusterWriter {
    private final Image image;
    private final Tables tables;
    private final Mappings mappings;
    private final Geometry geometry;
    private final boolean dataElsewhere;

    ClusterWriter(Image image) {
        this.image = image;
        tables = image.tables();
        mappings = tables.mappings();
        geometry = tables.geometry();
        dataElsewhere = image.dataElsewhere();
    }

    /// Writes all of the buffer.
    void write(long offset, ByteBuffer source) throws BlockException {
        int end = source.limit();
        while (source.hasRemaining()) {
            Mapping found = mappings.lookup(offset, source.remaining());
            int before = source.position();
            if (found instanceof Mapping.Data at && at.writable()) {
                source.limit(before + (int) at.length());
                tables.file().before(Step.WRITE_AIO);
                image.data().write(at.host(), source);
            } else {
                writeNew(offset, found.length(), source);
            }
            source.limit(end);
            offset += source.position() - before;
        }
    }

    /// Writes at least one byte of the buffer.
    ///
    /// @param alike the number of bytes from `offset` that have the same mapping
    private void writeNew(long offset, long alike, ByteBuffer source) throws BlockException {
        Entry entry = mappings.entry(offset);
        long start = geometry.clusterStart(offset);
        if (entry.isOwned()) {
            // Stop here: other threads write to allocated subclusters without a lock.
            long end = Math.min(start + geometry.clusterBytes(), offset + alike);
            source.limit(source.position() + (int) (end - offset));
            long host = dataElsewhere ? start : entry.host();
            Piece piece = new Piece(offset, end, start, host, false);
            map(piece, put(piece, entry, source));
            return;
        }
        Allocated place = allocate(start, clustersToPlace(offset, source.remaining()));
        boolean done = false;
        try {
            long placed = place.range().count() << geometry.clusterBits();
            long end = Math.min(start + placed, offset + source.remaining());
            source.limit(source.position() + (int) (end - offset));
            long host = place.range().cluster() << geometry.clusterBits();
            Piece piece = new Piece(offset, end, start, host, place.zero());
            Filled filled = put(piece, entry, source);
            // From here on some of the clusters may be mapped, so a failure leaks the remaining ones.
            done = true;
            map(piece, filled);
        } finally {
            if (!done && !dataElsewhere) {
                tables.refcounts().release(place.range());
            }
        }
    }

    private Allocated allocate(long guest, long clusters) throws BlockException {
        mappings.reserve(guest, guest + (clusters << geometry.clusterBits()));
        if (dataElsewhere) {
            return new Allocated(new HostRange(geometry.cluster(guest), clusters), false);
        }
        Allocated found = tables.refcounts().allocate(clusters);
        return image.isEncrypted() ? new Allocated(found.range(), false) : found;
    }

    /// Returns the number of consecutive clusters that need to be allocated.
    private long clustersToPlace(long offset, int length) throws BlockException {
        long start = geometry.clusterStart(offset);
        long end = mappings.firstOwned(start, geometry.clusterEnd(offset + length));
        return (end - start) >> geometry.clusterBits();
    }

    /// Part of a request, with the clusters allocated for it.
    ///
    /// @param from its guest offset
    /// @param to its end, exclusive
    /// @param start the guest offset of its first cluster
    /// @param host the file offset of that cluster
    /// @param fresh whether the allocated clusters are known to be zero
    private record Piece(long from, long to, long start, long host, boolean fresh) {
        long host(long guest) {
            return host + guest - start;
        }
    }

    /// The guest range `[from, to)` that has been written to a piece's clusters.
    private record Filled(long from, long to) {}

    /// Writes a piece together with its copy-on-write head and tail.
    private Filled put(Piece piece, Entry firstBefore, ByteBuffer source) throws BlockException {
        long lastCluster = geometry.clusterStart(piece.to() - 1);
        Entry lastBefore = lastCluster == piece.start() ? firstBefore : mappings.entry(lastCluster);
        long fillFrom = keepsParts(firstBefore) ? piece.from() & -geometry.subclusterBytes() : piece.start();
        long fillTo = keepsParts(lastBefore)
                ? (piece.to() + geometry.subclusterBytes() - 1) & -geometry.subclusterBytes()
                : lastCluster + geometry.clusterBytes();
        fillFrom = Math.max(fillFrom, piece.start());
        Filled filled = new Filled(fillFrom, fillTo);
        if (dataElsewhere) {
            // A device may end with the disk, inside the last cluster.
            fillTo = Math.min(
                    fillTo,
                    Math.max(tables.header().current().size(), image.data().size()));
        }
        long total = fillTo - fillFrom;
        boolean bare = piece.fresh()
                && image.readsAsZero(fillFrom, piece.from() - fillFrom)
                && image.readsAsZero(piece.to(), fillTo - piece.to());
        if (bare || total == source.remaining()) {
            tables.file().before(Step.WRITE_AIO);
            image.data().write(piece.host(piece.from()), source);
        } else if (total <= CopyBuffers.BYTES) {
            writeTogether(piece, fillFrom, fillTo, source);
        } else {
            copy(piece, fillFrom, piece.from());
            copy(piece, piece.to(), fillTo);
            tables.file().before(Step.WRITE_AIO);
            image.data().write(piece.host(piece.from()), source);
        }
        return filled;
    }

    /// Returns whether untouched subclusters keep their state. A shared or compressed cluster is copied
    /// completely instead.
    private boolean keepsParts(Entry before) {
        return geometry.extended() && !before.isCompressed() && (before.isOwned() || before.host() == 0);
    }

    private void writeTogether(Piece piece, long from, long to, ByteBuffer source) throws BlockException {
        ByteBuffer whole = CopyBuffers.take();
        try {
            tables.file().before(Step.COW_READ);
            image.read(from, whole.limit((int) (piece.from() - from)));
            whole.limit(whole.capacity()).put(source);
            image.read(piece.to(), whole.limit((int) (to - from)));
            tables.file().before(Step.WRITE_AIO);
            image.data().write(piece.host(from), whole.flip());
        } finally {
            CopyBuffers.giveBack(whole);
        }
    }

    /// Copies a range of the virtual disk to its newly allocated cluster.
    private void copy(Piece piece, long from, long to) throws BlockException {
        ByteBuffer buffer = CopyBuffers.take();
        try {
            for (long at = from; at < to; at += buffer.limit()) {
                buffer.clear().limit((int) Math.min(buffer.capacity(), to - at));
                tables.file().before(Step.COW_READ);
                image.read(at, buffer);
                buffer.flip();
                if (!piece.fresh() || !Zeroes.fill(buffer)) {
                    tables.file().before(Step.COW_WRITE);
                    image.data().write(piece.host(at), buffer);
                }
            }
        } finally {
            CopyBuffers.giveBack(buffer);
        }
    }

    private void map(Piece piece, Filled filled) throws BlockException {
        mappings.change(
                piece.start(),
                filled.to(),
                (before, at) -> mapped(before, at, dataElsewhere ? at : piece.host(at), filled),
                Freed.OTHER);
    }

    /// Returns the new L2 entry of a cluster.
    private Entry mapped(Entry before, long cluster, long host, Filled filled) {
        if (!geometry.extended() || !keepsParts(before)) {
            return Entry.data(host);
        }
        int unit = geometry.subclusterBytes();
        int first = (int) (Math.max(filled.from() - cluster, 0) / unit);
        int end = (int) (Math.min(filled.to() - cluster, geometry.clusterBytes()) / unit);
        long touched = (1L << end) - (1L << first);
        long zero = before.bitmap() & ~(touched << Geometry.SUBCLUSTERS);
        return new Entry(host | L2Entry.COPIED, zero | touched);
    }
}
