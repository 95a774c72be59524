package dev.lockstep.block.qcow2.table;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.layout.L2Entry;
import java.util.Collection;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;

/// Reserves the space that a commit needs to write an L2 table, before the table first changes. Thread-safe.
final class TableSpace {
    private final HostFile file;
    private final ImageHeader header;
    private final Refcounts refcounts;
    private final Geometry geometry;

    /// Serializes the reservations of one table, by L1 index.
    private final RangeLock tables = new RangeLock();

    /// The L1 indexes of the tables that have their space.
    private final ClusterBitmap reserved = new ClusterBitmap(Header.L1_ENTRIES_MAX);

    /// The file offsets for new and shared tables that no commit has written yet, by L1 index.
    private final Map<Integer, Long> unwritten = new ConcurrentHashMap<>();

    TableSpace(HostFile file, ImageHeader header, Refcounts refcounts) {
        this.file = file;
        this.header = header;
        this.refcounts = refcounts;
        geometry = header.current().geometry();
    }

    boolean isReserved(int index) {
        return reserved.get(index);
    }

    /// Reserves a table's own cluster. A new or shared table gets a new cluster, and space for its L1 entry.
    ///
    /// @param word the table's validated L1 entry
    void reserve(int index, long word) throws BlockException {
        try (var _ = tables.exclusive(index, 1)) {
            if (isReserved(index)) {
                return;
            }
            header.reserve();
            if (L2Entry.isCopied(word)) {
                file.reserve(L2Entry.offset(word), geometry.clusterBytes());
            } else {
                file.reserve(header.current().l1Offset() + (long) index * Long.BYTES, Long.BYTES);
                unwritten.put(index, allocate());
            }
            reserved.set(index);
        }
    }

    private long allocate() throws BlockException {
        HostRange cluster = refcounts.allocateTable(1);
        long offset = cluster.cluster() << geometry.clusterBits();
        try {
            file.reserveUnused(offset, geometry.clusterBytes());
        } catch (BlockException e) {
            refcounts.release(cluster);
            throw e;
        }
        return offset;
    }

    /// Returns the file offset that is reserved for a new or shared table.
    long offset(int index) {
        return Objects.requireNonNull(unwritten.get(index));
    }

    /// Returns the file offsets that are reserved for all new and shared tables.
    Collection<Long> unwrittenOffsets() {
        return unwritten.values();
    }

    /// Records that the L1 table now has the table's offset.
    void placed(int index) {
        unwritten.remove(index);
    }

    /// Forgets all reservations, because the L1 table was replaced.
    void clear() {
        reserved.clear();
        unwritten.clear();
    }
}
