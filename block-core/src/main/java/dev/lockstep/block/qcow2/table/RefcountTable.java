package dev.lockstep.block.qcow2.table;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.format.CacheShare;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Step;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.layout.L2Entry;
import dev.lockstep.block.qcow2.layout.RefcountBlock;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.BitSet;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// The refcount table, which is fully in memory, and a cache of refcount blocks. [Refcounts] makes the
/// allocation decisions, and its lock guards this class.
final class RefcountTable {
    /// This many bytes may always be dirty, even with small clusters.
    private static final int DIRTY_BYTES = 1 << 20;

    private final HostFile file;
    private final Geometry geometry;
    private final MetadataPlaces places;
    private final int perBlock;
    private final int cachedBlocksMax;
    private final int dirtyBlocksMax;

    /// In the order of their last use.
    private final Map<Integer, CachedBlock> blocks = new LinkedHashMap<>(16, 0.75f, true);

    private final CacheShare share;

    /// The start of the table. The other entries up to `length` are 0, as nearly all are in most images.
    private long[] table;

    private int length;
    private long tableOffset;
    private boolean tableMoved;
    private final BitSet changedEntries = new BitSet();
    private final List<HostRange> oldTables = new ArrayList<>();
    private int dirtyBlocks;

    /// The numbers of the blocks whose space is reserved. Only these can be dirty.
    private final BitSet reservedBlocks = new BitSet();

    /// The size of the table in the file until its space is reserved, and then 0.
    private long unreservedBytes;

    /// Whether there are too many `dirtyBlocks`. Read without the lock.
    private volatile boolean full;

    /// Reads the table.
    ///
    /// @param cachedBlocks the minimum number of cached blocks
    RefcountTable(
            HostFile file,
            Geometry geometry,
            MetadataPlaces places,
            long tableOffset,
            int tableClusters,
            int cachedBlocks,
            ReentrantLock lock)
            throws BlockException {
        this.file = file;
        this.geometry = geometry;
        this.places = places;
        this.tableOffset = tableOffset;
        perBlock = geometry.refcountsPerBlock();
        cachedBlocksMax = Math.max(4, cachedBlocks);
        dirtyBlocksMax = Math.max(cachedBlocksMax, DIRTY_BYTES >>> geometry.clusterBits());
        share = new CacheShare(geometry.clusterBytes(), lock, this::evict);
        length = tableClusters << (geometry.clusterBits() - 3);
        unreservedBytes = (long) length * Long.BYTES;
        file.before(Step.REFTABLE_LOAD);
        table = file.readTable("refcount table", tableOffset, length);
        int used = length;
        while (used > 0 && table[used - 1] == 0) {
            used--;
        }
        table = Arrays.copyOf(table, used);
        for (long offset : table) {
            if (offset != 0 && offset == L2Entry.offset(offset) && offset < file.size()) {
                places.add(geometry.cluster(offset));
            }
        }
    }

    /// Returns the table's capacity in refcount blocks.
    int length() {
        return length;
    }

    /// Returns the table's position, in clusters.
    HostRange place() {
        long clusters = geometry.clusters((long) length * Long.BYTES);
        return new HostRange(geometry.cluster(tableOffset), clusters);
    }

    /// Whether the dirty metadata exceeds its memory limit.
    boolean isFull() {
        return full;
    }

    /// Whether a refcount block covers the cluster.
    boolean counts(long cluster) throws BlockException {
        return block(cluster) != null;
    }

    /// Whether a cluster is free, and its refcount can be set without I/O.
    boolean isFreeNow(long cluster) throws BlockException {
        int number = blockNumber(cluster);
        return blocks.containsKey(number) && reservedBlocks.get(number) && get(cluster) == 0;
    }

    /// Returns a cluster's refcount; 0 if no block covers it.
    long get(long cluster) throws BlockException {
        CachedBlock cached = block(cluster);
        return cached == null ? 0 : RefcountBlock.get(cached.bytes, index(cluster), geometry.refcountOrder());
    }

    /// Returns false only if the file holds no refcount for `cluster` or a later one. Caches nothing.
    boolean mayCountFrom(long cluster) throws BlockException {
        long last = cluster / perBlock;
        for (int number = 0; number < table.length; number++) {
            long offset = table[number];
            if (offset < 0 || offset > file.size() - geometry.clusterBytes() || (number > last && offset != 0)) {
                return true;
            }
        }
        if (last >= table.length || table[(int) last] == 0) {
            return false;
        }
        int skipped = (int) (((long) index(cluster) << geometry.refcountOrder()) / Byte.SIZE);
        ByteBuffer rest = ByteBuffer.allocate(geometry.clusterBytes() - skipped);
        file.read(table[(int) last] + skipped, rest);
        return !Zeroes.fill(rest.flip());
    }

    /// Returns how many of the clusters that a block covers are in use.
    int used(int number) throws BlockException {
        CachedBlock cached = block((long) number * perBlock);
        int used = 0;
        for (int index = 0; cached != null && index < perBlock; index++) {
            used += RefcountBlock.get(cached.bytes, index, geometry.refcountOrder()) == 0 ? 0 : 1;
        }
        return used;
    }

    /// Sets the refcount of a cluster that a block covers.
    void set(long cluster, long count) throws BlockException {
        CachedBlock cached = block(cluster);
        if (cached == null) {
            throw new IllegalStateException("no refcount block covers cluster %d".formatted(cluster));
        }
        if (!cached.dirty) {
            reserve(blockNumber(cluster));
        }
        RefcountBlock.set(cached.bytes, index(cluster), geometry.refcountOrder(), count);
        markDirty(cached);
    }

    /// Reserves the space of a block, if it exists.
    void reserve(int number) throws BlockException {
        if (counts((long) number * perBlock) && !reservedBlocks.get(number)) {
            file.reserve(table[number], geometry.clusterBytes());
            reservedBlocks.set(number);
        }
    }

    /// Adds an empty refcount block in a cluster whose space is reserved.
    ///
    /// @param place the index of its cluster
    void add(int number, long place) throws BlockException {
        file.reserve(tableOffset, unreservedBytes);
        unreservedBytes = 0;
        reservedBlocks.set(number);
        CachedBlock made = new CachedBlock(ByteBuffer.allocate(geometry.clusterBytes()));
        if (number >= table.length) {
            table = Arrays.copyOf(table, Math.min(length, 2 * number + 1));
        }
        table[number] = place << geometry.clusterBits();
        places.add(place);
        changedEntries.set(number);
        keep(number, made);
        markDirty(made);
    }

    /// Adds entries to the table.
    void extend(int entries) {
        length = entries;
    }

    /// Undoes [#extend], and drops the blocks added since.
    void shrink(int entries) {
        for (int number = entries; number < table.length; number++) {
            CachedBlock gone = blocks.remove(number);
            if (gone != null && gone.dirty) {
                dirtyBlocks--;
            }
            if (table[number] != 0) {
                places.remove(geometry.cluster(table[number]));
            }
        }
        changedEntries.clear(entries, length);
        table = Arrays.copyOf(table, Math.min(entries, table.length));
        length = entries;
    }

    /// Records the table's new position. The old one is freed once the header no longer points to it.
    void moveTo(long cluster, HostRange before) {
        tableOffset = cluster << geometry.clusterBits();
        tableMoved = true;
        unreservedBytes = 0;
        oldTables.add(before);
    }

    /// Returns the number of the block that covers a cluster.
    int blockNumber(long cluster) throws BlockException {
        long number = cluster / perBlock;
        if (number >= Header.REFCOUNT_TABLE_BYTES_MAX / Long.BYTES) {
            throw file.full();
        }
        return (int) number;
    }

    /// Takes the changes made since the last call.
    RefcountChanges take() {
        Map<Long, ByteBuffer> changed = new LinkedHashMap<>();
        blocks.forEach((number, cached) -> {
            if (cached.dirty) {
                cached.dirty = false;
                cached.committing = true;
                changed.put(table[number], copy(cached.bytes));
            }
        });
        dirtyBlocks = 0;
        full = false;
        Map<Integer, Long> entries = new LinkedHashMap<>();
        changedEntries.stream().forEach(number -> entries.put(number, table[number]));
        changedEntries.clear();
        ByteBuffer moved = tableMoved ? HostFile.bytes(Arrays.copyOf(table, length)) : null;
        RefcountChanges changes = new RefcountChanges(changed, tableOffset, moved, entries, List.copyOf(oldTables));
        tableMoved = false;
        oldTables.clear();
        return changes;
    }

    /// Marks the taken changes as written.
    void written() {
        blocks.values().forEach(cached -> cached.committing = false);
    }

    /// Returns changes that could not be written, so that the next commit retries them.
    void putBack(RefcountChanges changes) {
        for (CachedBlock cached : blocks.values()) {
            if (cached.committing) {
                cached.committing = false;
                markDirty(cached);
            }
        }
        tableMoved |= changes.table() != null;
        changes.entries().keySet().forEach(changedEntries::set);
        oldTables.addAll(changes.oldTables());
    }

    /// Evicts all clean blocks.
    void dropUnused() {
        blocks.values().removeIf(CachedBlock::canGo);
    }

    private boolean evict(long number) {
        return blocks.computeIfPresent((int) number, (_, cached) -> cached.canGo() ? null : cached) == null;
    }

    private static ByteBuffer copy(ByteBuffer bytes) {
        return ByteBuffer.allocate(bytes.capacity())
                .put(bytes.duplicate().clear())
                .flip();
    }

    private void markDirty(CachedBlock cached) {
        if (!cached.dirty) {
            cached.dirty = true;
            dirtyBlocks++;
            full = dirtyBlocks >= dirtyBlocksMax;
        }
    }

    private @Nullable CachedBlock block(long cluster) throws BlockException {
        int number = blockNumber(cluster);
        CachedBlock cached = blocks.get(number);
        if (cached != null || number >= table.length || table[number] == 0) {
            return cached;
        }
        long offset = table[number];
        if (offset != L2Entry.offset(offset)
                || (offset & (geometry.clusterBytes() - 1)) != 0
                || offset >= file.size()
                || places.isFixed(geometry.cluster(offset))) {
            throw file.corrupt("entry %d of the refcount table is 0x%x".formatted(number, offset));
        }
        ByteBuffer bytes = ByteBuffer.allocate(geometry.clusterBytes());
        file.before(Step.REFBLOCK_LOAD);
        file.read(offset, bytes);
        CachedBlock read = new CachedBlock(bytes);
        keep(number, read);
        return read;
    }

    private void keep(int number, CachedBlock cached) {
        if (blocks.size() - dirtyBlocks >= cachedBlocksMax) {
            Iterator<CachedBlock> oldest = blocks.values().iterator();
            while (oldest.hasNext()) {
                if (oldest.next().canGo()) {
                    oldest.remove();
                    break;
                }
            }
        }
        share.add(number);
        blocks.put(number, cached);
    }

    private int index(long cluster) {
        return (int) (cluster & (perBlock - 1));
    }
}
