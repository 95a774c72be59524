package dev.lockstep.backup;

import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.layout.HeaderBuilder;
import dev.lockstep.block.qcow2.layout.L2Entry;
import java.io.Closeable;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.BitSet;
import java.util.HashMap;
import java.util.Map;

/// Places the clusters of a qcow2 image one after the other, and appends its tables at the end. Nothing is written
/// twice, so the file can be uploaded as it grows. Thread-safe, except for [#appendTables].
///
/// The L2 entries wait in a temporary file. Only compressed data needs reference counts in memory, 2 bytes for each
/// cluster of the file; every other cluster has one reference.
final class ImageLayout implements Closeable {
    static final Geometry GEOMETRY = new Geometry(16, false, Header.REFCOUNT_ORDER_DEFAULT);
    static final int CLUSTER_BYTES = GEOMETRY.clusterBytes();

    private static final int COUNTS_PER_BLOCK = GEOMETRY.refcountsPerBlock();

    private final ChunkAssembler file;
    private final int l1Entries;
    private final ScratchFile entries;

    /// Guards the fields below.
    private final Object lock = new Object();

    private final BitSet usedTables = new BitSet();
    private final Map<Long, char[]> compressedCounts = new HashMap<>();
    private long end;

    /// @param headBytes the whole clusters at the start of the file, which the caller writes
    ImageLayout(ChunkAssembler file, long diskBytes, long headBytes) throws IOException {
        this.file = file;
        l1Entries = (int) Math.max(1, GEOMETRY.l1Entries(diskBytes));
        entries = new ScratchFile((long) l1Entries * CLUSTER_BYTES);
        end = headBytes;
    }

    /// Returns an upper bound of the file's length: the tables take less than a thousandth of the data.
    static long bytesMax(long diskBytes) {
        return diskBytes + diskBytes / 1000 + (4 << 20);
    }

    /// Reserves whole clusters, and returns their offset.
    long reserve(long bytes) throws IOException {
        long gap;
        long start;
        synchronized (lock) {
            gap = end;
            start = GEOMETRY.clusterEnd(end);
            end = start + bytes;
        }
        file.put(gap, ByteBuffer.allocate((int) (start - gap)));
        return start;
    }

    /// Appends a compressed cluster, and returns its L2 entry.
    long appendCompressed(ByteBuffer data) throws IOException {
        int length = data.remaining();
        long start;
        synchronized (lock) {
            start = end;
            end += length;
            for (long cluster = GEOMETRY.cluster(start); cluster < GEOMETRY.clusters(end); cluster++) {
                compressedCounts
                        .computeIfAbsent(cluster / COUNTS_PER_BLOCK, _ -> new char[COUNTS_PER_BLOCK])[
                        (int) (cluster % COUNTS_PER_BLOCK)]++;
            }
        }
        file.put(start, data);
        return L2Entry.compressed(start, length, GEOMETRY.clusterBits());
    }

    /// Sets the L2 entries of consecutive clusters of the disk.
    void map(long firstCluster, long[] words) throws IOException {
        ByteBuffer bytes = ByteBuffer.allocate(words.length * Long.BYTES);
        bytes.asLongBuffer().put(words);
        entries.write(firstCluster * Long.BYTES, bytes);
        synchronized (lock) {
            usedTables.set((int) (firstCluster / GEOMETRY.l2Entries()), (int)
                    Math.ceilDiv(firstCluster + words.length, GEOMETRY.l2Entries()));
        }
    }

    /// Appends the L2 tables, the L1 table and the reference counts, records them in the header, and returns the
    /// file's length.
    long appendTables(HeaderBuilder header) throws IOException {
        ByteBuffer cluster = ByteBuffer.allocate(CLUSTER_BYTES);
        ByteBuffer l1 = table(l1Entries);
        for (int index = usedTables.nextSetBit(0); index >= 0; index = usedTables.nextSetBit(index + 1)) {
            file.awaitCapacity();
            l1.putLong(
                    index * Long.BYTES,
                    append(entries.read((long) index * CLUSTER_BYTES, cluster.clear())) | L2Entry.COPIED);
        }
        header.l1(append(l1), l1Entries);

        // The blocks also count themselves and their table.
        long used = GEOMETRY.clusters(end);
        long blocks = 0;
        long total = used;
        while (blocks * COUNTS_PER_BLOCK < total) {
            blocks++;
            total = used + blocks + GEOMETRY.clusters(blocks * Long.BYTES);
        }
        ByteBuffer refcountTable = table(blocks);
        for (long block = 0; block < blocks; block++) {
            char[] counts = compressedCounts.get(block);
            cluster.clear();
            for (int index = 0; index < COUNTS_PER_BLOCK; index++) {
                cluster.putChar((char)
                        (block * COUNTS_PER_BLOCK + index >= total
                                ? 0
                                : counts == null ? 1 : Math.max(1, counts[index])));
            }
            refcountTable.putLong(append(cluster.flip()));
        }
        header.refcountTable(append(refcountTable.clear()), refcountTable.capacity() / CLUSTER_BYTES);
        return end;
    }

    private static ByteBuffer table(long words) {
        return ByteBuffer.allocate((int) GEOMETRY.clusterEnd(words * Long.BYTES));
    }

    private long append(ByteBuffer clusters) throws IOException {
        long offset = reserve(clusters.remaining());
        file.put(offset, clusters);
        return offset;
    }

    @Override
    public void close() {
        entries.close();
    }
}
