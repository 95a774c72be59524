package dev.lockstep.block.qcow2.bitmaps;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.bitmap.StoredMarks;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.qcow2.layout.BitmapEntry;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.table.Freed;
import dev.lockstep.block.qcow2.table.HostRange;
import dev.lockstep.block.qcow2.table.Tables;
import java.nio.ByteBuffer;
import java.util.BitSet;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A bitmap's data in the image: a table of clusters, each of which is stored, all zeroes or all ones.
/// Bit `n` is bit `n % 8` of byte `n / 8`, least significant first.
final class StoredBits implements StoredMarks {
    private static final Logger LOG = LoggerFactory.getLogger(StoredBits.class);
    private static final long OFFSET_MASK = 0x00fffffffffffe00L;
    private static final long ALL_ONES = 1;
    private static final long RESERVED_MASK = ~(OFFSET_MASK | ALL_ONES);

    private final HostFile file;
    private final BitmapEntry entry;
    private final int clusterBytes;
    private final long count;

    private StoredBits(HostFile file, BitmapEntry entry, int clusterBytes, long count) {
        this.file = file;
        this.entry = entry;
        this.clusterBytes = clusterBytes;
        this.count = count;
    }

    /// Returns the stored data of a bitmap.
    ///
    /// @param size the virtual disk size in bytes
    /// @throws BlockException if the table size does not match the disk. This is allowed for an
    ///     inconsistent bitmap, because the disk may have been resized
    static StoredBits of(HostFile file, BitmapEntry entry, int clusterBytes, long size) throws BlockException {
        StoredBits bits = new StoredBits(file, entry, clusterBytes, DirtyBitmap.count(size, entry.granularityBits()));
        if (bits.tableEntries() != entry.tableEntries() && !entry.inUse()) {
            throw bits.corrupt("bitmap_table_size is %d, but the disk size requires %d"
                    .formatted(entry.tableEntries(), bits.tableEntries()));
        }
        return bits;
    }

    /// Writes bits and their table to newly allocated clusters, which nothing references yet.
    static StoredBits create(Tables tables, BitmapEntry entry, ClusterBitmap bits) throws BlockException {
        int clusterBytes = tables.geometry().clusterBytes();
        StoredBits fresh = new StoredBits(tables.file(), entry, clusterBytes, bits.size());
        ByteBuffer table = ByteBuffer.allocate(fresh.tableEntries() * Long.BYTES);
        long place;
        try {
            fresh.merge(table, bits, tables);
            place = tables.store(table.duplicate());
        } catch (BlockException e) {
            fresh.freeBits(table, tables);
            throw e;
        }
        return new StoredBits(tables.file(), entry.withTable(place, fresh.tableEntries()), clusterBytes, bits.size());
    }

    /// Frees the clusters of a bitmap that is no longer referenced.
    static void free(Tables tables, BitmapEntry entry) throws BlockException {
        int clusterBytes = tables.geometry().clusterBytes();
        StoredBits gone = new StoredBits(tables.file(), entry, clusterBytes, 0);
        ByteBuffer table = gone.table();
        gone.freeBits(table, tables);
        free(tables, entry.tableOffset(), table.capacity());
    }

    private void freeBits(ByteBuffer table, Tables tables) throws BlockException {
        for (int index = 0; table.hasRemaining(); index++) {
            long value = checked(table.getLong(), index);
            if (value != 0 && value != ALL_ONES) {
                free(tables, value, clusterBytes);
            }
        }
    }

    /// Frees the clusters of a range.
    static void free(Tables tables, long offset, long bytes) throws BlockException {
        Geometry geometry = tables.geometry();
        tables.free(new HostRange(geometry.cluster(offset), geometry.clusters(bytes)), Freed.OTHER);
    }

    /// Returns the directory entry.
    BitmapEntry entry() {
        return entry;
    }

    @Override
    public void addTo(ClusterBitmap bits) throws BlockException {
        ByteBuffer table = table();
        for (int index = 0; table.hasRemaining(); index++) {
            long value = checked(table.getLong(), index);
            long first = index * bitsInCluster();
            long end = Math.min(count, first + bitsInCluster());
            if (value == ALL_ONES) {
                bits.set(first, end);
            } else if (value != 0) {
                BitSet stored = cluster(value);
                for (int at = stored.nextSetBit(0); at >= 0 && first + at < end; ) {
                    int clear = stored.nextClearBit(at);
                    bits.set(first + at, Math.min(end, first + clear));
                    at = stored.nextSetBit(clear);
                }
            }
        }
    }

    /// Merges `bits` into the stored data, without writing the table.
    ///
    /// @return the table, to be written once the clusters that it references are durable
    ByteBuffer merge(ClusterBitmap bits, Tables tables) throws BlockException {
        ByteBuffer table = table();
        merge(table, bits, tables);
        return table;
    }

    private void merge(ByteBuffer table, ClusterBitmap bits, Tables tables) throws BlockException {
        for (long at = bits.nextSet(0); at < count; ) {
            int index = (int) (at / bitsInCluster());
            long first = index * bitsInCluster();
            long end = Math.min(count, first + bitsInCluster());
            long value = checked(table.getLong(index * Long.BYTES), index);
            if (value != ALL_ONES) {
                BitSet merged = value == 0 ? new BitSet() : cluster(value);
                while (at < end) {
                    long clear = Math.min(end, bits.nextClear(at));
                    merged.set((int) (at - first), (int) (clear - first));
                    at = bits.nextSet(clear);
                }
                ByteBuffer bytes = ByteBuffer.allocate(clusterBytes)
                        .put(merged.toByteArray())
                        .clear();
                if (value == 0) {
                    table.putLong(index * Long.BYTES, storeCluster(bytes, tables));
                } else {
                    file.write(own(value, index, tables), bytes);
                }
            }
            at = Math.max(at, bits.nextSet(end));
        }
    }

    /// Stores a new cluster of bits, and returns its table entry. The marks of acknowledged writes must not be lost
    /// on a full disk, so the entry then marks the cluster's whole range, which takes no space. A bitmap that
    /// has no table yet needs space in any case.
    private long storeCluster(ByteBuffer bytes, Tables tables) throws BlockException {
        try {
            return tables.store(bytes);
        } catch (BlockException e) {
            if (e.kind() != BlockException.Kind.NO_SPACE || entry.tableOffset() == 0) {
                throw e;
            }
            LOG.warn("{}; bitmap '{}' is stored with unchanged ranges marked as dirty", e.getMessage(), entry.name());
            return ALL_ONES;
        }
    }

    void writeTable(ByteBuffer table) throws BlockException {
        file.write(entry.tableOffset(), table);
    }

    /// In a corrupt image the cluster may also be used for something else.
    private long own(long offset, int index, Tables tables) throws BlockException {
        if (tables.refcounts().get(tables.geometry().cluster(offset)) != 1) {
            throw corrupt("entry %d of the bitmap table is 0x%x, whose refcount is not 1".formatted(index, offset));
        }
        return offset;
    }

    private int tableEntries() {
        return (int) Math.max(1, (count + bitsInCluster() - 1) / bitsInCluster());
    }

    private long bitsInCluster() {
        return clusterBytes * 8L;
    }

    private ByteBuffer table() throws BlockException {
        long[] words = file.readTable("bitmap table", entry.tableOffset(), entry.tableEntries());
        ByteBuffer table = ByteBuffer.allocate(words.length * Long.BYTES);
        table.asLongBuffer().put(words);
        return table;
    }

    private BitSet cluster(long offset) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(clusterBytes);
        file.read(offset, bytes);
        return BitSet.valueOf(bytes.flip());
    }

    private long checked(long value, int index) throws BlockException {
        long offset = value & OFFSET_MASK;
        boolean valid = (value & RESERVED_MASK) == 0
                && (offset == 0 || value == offset)
                && offset % clusterBytes == 0
                && offset < file.size();
        if (!valid) {
            throw corrupt("entry %d of the bitmap table is 0x%x".formatted(index, value));
        }
        return value;
    }

    BlockException corrupt(String reason) {
        return file.corrupt("bitmap '%s': %s".formatted(entry.name(), reason));
    }
}
