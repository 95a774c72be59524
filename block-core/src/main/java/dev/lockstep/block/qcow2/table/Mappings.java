package dev.lockstep.block.qcow2.table;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Step;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.L2Entry;
import java.util.ArrayList;
import java.util.List;
import java.util.TreeMap;
import java.util.concurrent.atomic.AtomicLongArray;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;

/// The guest-to-host mapping: the active L1 table, and a cache of L2 slices.
///
/// A lookup takes no lock if the slice is cached. The device's range lock ensures that only one request
/// changes a cluster's entry at a time. The data write has completed by then, so a reader that finds
/// the entry also finds the data.
///
/// An L2 table has its space in the file before it changes ([TableSpace]), and is written by the next commit.
public final class Mappings {
    /// Marks an L2 table that has cached slices but is not written yet. Never written to the file.
    private static final long PENDING = 1L << 62;

    /// About 16 MiB of memory, which maps 128 TiB with 64 KiB clusters.
    private static final int GUARDED_MAX = 1 << 18;

    /// Guards: changes to slices and to the set of slices, `l1`, `dirtySlices` and `unmapped`.
    private final ReentrantLock lock = new ReentrantLock();

    private final HostFile file;
    private final Geometry geometry;
    private final MetadataPlaces places;
    private final Entries entries;
    private final TableSpace tableSpace;
    private final FreeSpace freeSpace;
    private final SliceReader reader;
    private final int sliceWords;
    private final int slicesPerTable;
    private final SliceCache slices;
    private List<Unmapped> unmapped = new ArrayList<>();
    private final List<Slice> dirtySlices = new ArrayList<>();

    /// Whether there are too many `dirtySlices`. Read without the lock.
    private volatile boolean full;

    private volatile AtomicLongArray l1;

    /// @param places records L2 tables, and is checked for overlaps with guest data
    /// @param dataElsewhere whether guest data is in an external data file, which has no refcounts
    /// @param l1 the active L1 table
    /// @param cacheBytes the size of the L2 cache
    /// @param sliceBytes the size of a slice, at most one cluster
    Mappings(
            HostFile file,
            Geometry geometry,
            MetadataPlaces places,
            TableSpace tableSpace,
            FreeSpace freeSpace,
            boolean dataElsewhere,
            long[] l1,
            long cacheBytes,
            int sliceBytes) {
        this.file = file;
        this.geometry = geometry;
        this.places = places;
        this.tableSpace = tableSpace;
        this.freeSpace = freeSpace;
        this.entries = new Entries(geometry, dataElsewhere);
        int bytes = Math.min(sliceBytes, geometry.clusterBytes());
        sliceWords = bytes / Long.BYTES;
        int sliceEntries = sliceWords / geometry.entryWords();
        reader = new SliceReader(file, geometry, places, entries, sliceEntries);
        slicesPerTable = geometry.l2Entries() / sliceEntries;
        slices = new SliceCache(cacheBytes, bytes, lock);
        this.l1 = new AtomicLongArray(l1);
    }

    /// Returns the uniform mapping that starts at `offset`, for at most `length` bytes.
    ///
    /// @throws BlockException also if the entry is invalid
    public Mapping lookup(long offset, long length) throws BlockException {
        long absent = absentBytes(offset, length);
        return absent > 0 ? new Mapping.Unallocated(absent) : reader.map(slice(offset), offset, length);
    }

    /// Like [#lookup], but returns null if it would have to wait or read.
    public @Nullable Mapping lookupNow(long offset, long length) throws BlockException {
        long absent = absentBytes(offset, length);
        if (absent > 0) {
            return new Mapping.Unallocated(absent);
        }
        Slice slice = slices.get(reader.sliceNumber(offset));
        if (slice == null || !slice.isLoaded()) {
            return null;
        }
        slice.use();
        return reader.map(slice, offset, length);
    }

    /// Returns the entry of the cluster that contains an offset.
    public Entry entry(long offset) throws BlockException {
        return absentBytes(offset, 1) > 0 ? Entry.NONE : reader.entryOf(slice(offset), offset);
    }

    /// Returns the guest offset of the first allocated, unshared cluster between `offset` and `end`, or
    /// `end`. Both must be cluster-aligned.
    public long firstOwned(long offset, long end) throws BlockException {
        long at = offset;
        while (at < end) {
            long absent = absentBytes(at, end - at);
            if (absent > 0) {
                at += absent;
                continue;
            }
            Slice slice = slice(at);
            for (long sliceEnd = Math.min(end, reader.sliceEnd(at)); at < sliceEnd; at += geometry.clusterBytes()) {
                if (reader.entryOf(slice, at).isOwned()) {
                    return at;
                }
            }
        }
        return end;
    }

    /// Sets the entry of the cluster that contains `offset`. A host cluster that is no longer
    /// referenced is freed once that is safe.
    ///
    /// @param why the reason for freeing it
    public void set(long offset, Entry entry, Freed why) throws BlockException {
        change(geometry.clusterStart(offset), offset + 1, (_, _) -> entry, why);
    }

    /// Whether the L2 table for an offset has its space, so that [#setNow] can change it.
    public boolean canSetNow(long offset) {
        return tableSpace.isReserved(l1Index(offset));
    }

    /// Like [#set] for a cluster-aligned offset, but returns false if it would have to wait or do I/O.
    public boolean setNow(long offset, Entry entry) {
        if (!lock.tryLock()) {
            return false;
        }
        try {
            Slice slice = slices.get(reader.sliceNumber(offset));
            return slice != null
                    && slice.isLoaded()
                    && replace(slice, offset, offset + 1, (_, _) -> entry, Freed.OTHER);
        } finally {
            lock.unlock();
        }
    }

    /// Sets an entry of a read-only image, whose slice then stays in the cache.
    void show(long offset, Entry entry) throws BlockException {
        boolean _ = edit(offset, slice -> {
            entries.put(slice, reader.wordIndex(offset), entry);
            markDirty(slice);
            return true;
        });
    }

    /// Applies [#set] to all clusters from the cluster-aligned `offset` to `end`.
    public void change(long offset, long end, EntryChange change, Freed why) throws BlockException {
        for (long at = offset; at < end; ) {
            long from = at;
            long to = Math.min(end, reader.sliceEnd(at));
            if (edit(from, slice -> replace(slice, from, to, change, why))) {
                at = to;
            } else {
                reserve(from, to);
            }
        }
    }

    /// Reserves the space of the L2 tables from `offset` to `end`, so that [#change] cannot fail for lack of it.
    /// A caller that allocates clusters does this first.
    public void reserve(long offset, long end) throws BlockException {
        for (long at = offset; at < end; at += geometry.l2Coverage() - at % geometry.l2Coverage()) {
            int index = l1Index(at);
            if (!tableSpace.isReserved(index)) {
                // Loading a slice validates the L1 entry.
                Slice _ = slice(at);
                tableSpace.reserve(index, l1Word(index));
                // A new table is committed even if the request fails, so that its cluster does not leak.
                boolean _ = edit(at, slice -> {
                    markDirty(slice);
                    return true;
                });
            }
        }
    }

    /// Applies an action to the cached slice of an offset, under the lock, and returns its result.
    private boolean edit(long offset, Predicate<Slice> action) throws BlockException {
        while (true) {
            Slice slice = slice(offset);
            lock.lock();
            try {
                if (slices.get(slice.number()) == slice) {
                    return action.test(slice);
                }
            } finally {
                lock.unlock();
            }
        }
    }

    /// Unmaps at most one slice of clusters, starting at the cluster-aligned `offset`. Missing L2
    /// tables are skipped.
    ///
    /// @return the offset at which to continue, finally `end`
    public long unmap(long offset, long end, Freed why) throws BlockException {
        long absent = absentBytes(offset, end - offset);
        if (absent > 0) {
            return offset + absent;
        }
        long next = Math.min(end, reader.sliceEnd(offset));
        // A table that is not written yet has entries only in its cached slices.
        if (l1.get(l1Index(offset)) != PENDING || slices.get(reader.sliceNumber(offset)) != null) {
            change(offset, next, (_, _) -> Entry.NONE, why);
        }
        return next;
    }

    /// Returns whether the caller should commit before making more changes.
    public boolean isFull() {
        return full;
    }

    /// Takes the changes made since the last call. Requests that begin after this returns see them.
    DirtyTables take() {
        lock.lock();
        try {
            TreeMap<Integer, List<DirtyTables.Part>> byTable = new TreeMap<>();
            for (Slice slice : dirtySlices) {
                slice.dirty(false);
                slice.committing(true);
                int offset = (int) (slice.number() % slicesPerTable) * sliceWords * Long.BYTES;
                byTable.computeIfAbsent((int) (slice.number() / slicesPerTable), _ -> new ArrayList<>())
                        .add(new DirtyTables.Part(slice, offset, slice.copy()));
            }
            dirtySlices.clear();
            full = false;
            List<DirtyTables.Table> tables = new ArrayList<>();
            byTable.forEach((index, parts) -> tables.add(new DirtyTables.Table(index, l1.get(index), parts)));
            List<Unmapped> gone = unmapped;
            unmapped = new ArrayList<>();
            return new DirtyTables(tables, gone, file.log().position());
        } finally {
            lock.unlock();
        }
    }

    /// Returns changes that could not be written, so that the next commit retries them.
    void putBack(DirtyTables changes) {
        lock.lock();
        try {
            for (DirtyTables.Table table : changes.tables()) {
                for (DirtyTables.Part part : table.parts()) {
                    part.slice().committing(false);
                    markDirty(part.slice());
                }
            }
            unmapped.addAll(changes.unmapped());
        } finally {
            lock.unlock();
        }
    }

    /// Marks the taken changes as written.
    void written(DirtyTables changes) {
        lock.lock();
        try {
            for (DirtyTables.Table table : changes.tables()) {
                table.parts().forEach(part -> part.slice().committing(false));
            }
        } finally {
            lock.unlock();
        }
    }

    /// Returns the file offset to which a new or shared table is to be written.
    long reservedOffset(DirtyTables.Table table) {
        return tableSpace.offset(table.index());
    }

    /// Records a table's new file offset. The copy that it shared with a snapshot is released later.
    void place(DirtyTables.Table table, long host) {
        lock.lock();
        try {
            l1.set(table.index(), host | L2Entry.COPIED);
            places.add(geometry.cluster(host));
            tableSpace.placed(table.index());
            if (table.host() != 0) {
                Unmapped.add(unmapped, new HostRange(geometry.cluster(table.host()), 1), Freed.OTHER);
                freeSpace.unmapped(1, false);
            }
        } finally {
            lock.unlock();
        }
    }

    /// An entry of the L1 table as it is in the file.
    long l1Word(int index) {
        long word = l1.get(index);
        return word == PENDING ? 0 : word;
    }

    /// Returns the active L1 table as stored. No commit may be running.
    public long[] l1Table() {
        long[] table = new long[l1.length()];
        for (int index = 0; index < table.length; index++) {
            table[index] = l1Word(index);
        }
        return table;
    }

    /// Removes the L2 tables from an L1 index on, and returns the file offsets that they had or were to get. Their
    /// changes have been taken. Nothing may be in flight or dirty.
    List<Long> dropTables(int first) {
        long[] table = l1Table();
        List<Long> offsets = new ArrayList<>(tableSpace.unwrittenOffsets());
        for (int index = first; index < table.length; index++) {
            if (L2Entry.offset(table[index]) != 0) {
                offsets.add(L2Entry.offset(table[index]));
            }
            table[index] = 0;
        }
        if (!offsets.isEmpty()) {
            restart(table);
        }
        return offsets;
    }

    /// Replaces the L1 table and empties the L2 cache. Nothing may be in flight or dirty.
    public void restart(long[] table) {
        lock.lock();
        try {
            slices.clear();
            dirtySlices.clear();
            tableSpace.clear();
            l1 = new AtomicLongArray(table);
        } finally {
            lock.unlock();
        }
    }

    /// Registers the L2 tables for overlap checks in advance, up to a limit. Further ones are
    /// registered when they are read.
    void guardTables() {
        AtomicLongArray table = l1;
        int guarded = 0;
        for (int index = 0; index < table.length() && guarded < GUARDED_MAX; index++) {
            long word = l1Word(index);
            if (word != 0 && !L2Entry.isDamagedL1(word, geometry)) {
                places.add(geometry.cluster(L2Entry.offset(word)));
                guarded++;
            }
        }
    }

    /// Changes entries of one slice.
    ///
    /// @return false, with nothing changed, if the table's space must be reserved first
    private boolean replace(Slice slice, long offset, long end, EntryChange change, Freed why) {
        boolean changes = false;
        int word = reader.wordIndex(offset);
        for (long at = offset; at < end; at += geometry.clusterBytes()) {
            Entry before = entries.get(slice, word);
            Entry after = change.after(before, at);
            if (!after.isSame(before)) {
                if (!changes && !tableSpace.isReserved(l1Index(offset))) {
                    return false;
                }
                changes = true;
                if (why != Freed.CUT) {
                    file.log().append(at, after.word(), after.bitmap());
                }
                entries.put(slice, word, after);
                HostRange gone = entries.unmapped(before, after);
                if (gone != null) {
                    Unmapped.add(unmapped, gone, why);
                    freeSpace.unmapped(gone.count(), before.isOwned() || before.isCompressed());
                }
            }
            word += geometry.entryWords();
        }
        if (changes) {
            markDirty(slice);
        }
        return true;
    }

    private void markDirty(Slice slice) {
        if (!slice.isDirty()) {
            slice.dirty(true);
            l1.compareAndSet((int) (slice.number() / slicesPerTable), 0, PENDING);
            dirtySlices.add(slice);
            full = slices.needsCommit(dirtySlices.size());
        }
    }

    /// How many bytes from here on lie in L2 tables that do not exist.
    private long absentBytes(long offset, long length) {
        AtomicLongArray table = l1;
        long covered = 0;
        while (covered < length && table.get(l1Index(offset + covered)) == 0) {
            covered += geometry.l2Coverage() - (offset + covered) % geometry.l2Coverage();
        }
        return Math.min(covered, length);
    }

    private Slice slice(long offset) throws BlockException {
        long number = reader.sliceNumber(offset);
        Slice found = slices.get(number);
        if (found == null) {
            Slice mine = new Slice(number, sliceWords);
            found = slices.begin(mine);
            if (found == null) {
                load(mine, offset);
                return mine;
            }
        }
        if (!found.isLoaded()) {
            found.awaitLoaded();
        }
        found.use();
        return found;
    }

    private void load(Slice slice, long offset) throws BlockException {
        try {
            long word = l1.get(l1Index(offset));
            long[] content = word == 0 || word == PENDING
                    ? new long[sliceWords]
                    : read(word, l1Index(offset), (int) (slice.number() % slicesPerTable));
            lock.lock();
            try {
                slices.evictIfFull();
                slices.keep(slice);
                slice.load(content);
            } finally {
                lock.unlock();
            }
        } catch (BlockException e) {
            abandon(slice, e);
            throw e;
        } catch (RuntimeException | Error e) {
            abandon(slice, new BlockException(Kind.IO, "an L2 table could not be read", e));
            throw e;
        }
    }

    private void abandon(Slice slice, BlockException cause) {
        slices.remove(slice);
        slice.fail(cause);
    }

    private long[] read(long l1Word, int index, int sliceInTable) throws BlockException {
        long offset = L2Entry.offset(l1Word);
        if (L2Entry.isDamagedL1(l1Word, geometry)
                || offset >= file.size()
                || places.isFixed(geometry.cluster(offset))) {
            throw file.corrupt("entry %d of the L1 table is 0x%x".formatted(index, l1Word));
        }
        places.add(geometry.cluster(offset));
        file.requireStored(offset, (sliceInTable + 1L) * sliceWords * Long.BYTES);
        file.before(Step.L2_LOAD);
        return file.readTable("L2 table", offset + (long) sliceInTable * sliceWords * Long.BYTES, sliceWords);
    }

    /// Evicts the slices that were not used since the last scan.
    void dropUnused() {
        lock.lock();
        try {
            slices.dropUnused();
        } finally {
            lock.unlock();
        }
    }

    private int l1Index(long offset) {
        return (int) (offset / geometry.l2Coverage());
    }
}
