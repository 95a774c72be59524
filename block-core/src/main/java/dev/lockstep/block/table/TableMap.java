package dev.lockstep.block.table;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.Backing;
import dev.lockstep.block.format.ContentId;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.format.MappingLog;
import dev.lockstep.block.format.Repair;
import java.lang.ref.SoftReference;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// A [BlockMap] for the tables that a [TableLayout] describes. Each entry is validated when it is used,
/// so it can never point outside the file or into the header area.
public final class TableMap implements BlockMap {
    /// Guards: `end`, `changed`, and the creation of lower tables.
    private final ReentrantLock lock = new ReentrantLock();

    private final HostFile file;
    private final TableLayout layout;
    private final TableLayout.Levels levels;
    private final Backing backing;
    private final Pages.Preparation firstChange;
    private final @Nullable ContentId id;
    private final Pages pages;
    private final long openedBytes;

    /// The upper bound of valid offsets: the original file size, or the end of later allocations.
    private volatile long limit;

    /// The file offset of the next allocation, or -1 until it is first needed.
    private long end = -1;

    private volatile boolean changed;

    /// The last unpacked block, cached because guests read a block in small pieces. A full heap drops it.
    private volatile SoftReference<@Nullable Unpacked> last = new SoftReference<>(null);

    /// The blocks whose sector bitmap is known to be all ones.
    private final Set<Long> used = ConcurrentHashMap.newKeySet();

    private record Unpacked(long entry, ByteBuffer contents) {}

    /// Creates the map of an open image.
    ///
    /// @param backing supplies the unallocated ranges
    /// @param firstChange runs before the first write
    public TableMap(HostFile file, TableLayout layout, Backing backing, Pages.Preparation firstChange) {
        this(file, layout, backing, firstChange, null);
    }

    /// Creates the map of an open image whose writes change an ID.
    public TableMap(HostFile file, TableLayout layout, Backing backing, ContentId id) {
        this(file, layout, backing, id::beforeWrite, id);
    }

    private TableMap(
            HostFile file, TableLayout layout, Backing backing, Pages.Preparation firstChange, @Nullable ContentId id) {
        this.id = id;
        this.file = file;
        this.layout = layout;
        this.backing = backing;
        this.firstChange = firstChange;
        levels = layout.levels();
        pages = new Pages(file, layout.form());
        openedBytes = file.size();
        limit = openedBytes;
    }

    @Override
    public long size() {
        return layout.size();
    }

    @Override
    public long blockBytes() {
        return layout.blockBytes();
    }

    HostFile file() {
        return file;
    }

    TableLayout layout() {
        return layout;
    }

    /// Returns the file offset of a block's entry, or -1 if its lower table does not exist.
    ///
    /// @param upper the file offset of the upper or flat table
    private long entryOffset(long upper, long block) throws BlockException {
        long index = layout.index(block);
        int width = layout.form().bytes();
        if (levels.isFlat()) {
            return upper + index * width;
        }
        long table = layout.table(pages.entry(upper + index / levels.lowerEntries() * width));
        return table == 0 ? -1 : lowerEntryOffset(table, index, block);
    }

    private long lowerEntryOffset(long table, long index, long block) throws BlockException {
        int width = layout.form().bytes();
        if (table < 0 || table % width != 0 || table > limit - levels.lowerEntries() * width) {
            throw file.corrupt("the table of block %d has the invalid offset 0x%x".formatted(block, table));
        }
        return table + index % levels.lowerEntries() * width;
    }

    /// Returns the entry of a block.
    long entry(long block) throws BlockException {
        long place = entryOffset(levels.offset(), block);
        return place < 0 ? layout.absent() : pages.entry(place);
    }

    @Override
    public Run lookup(long guest, long max) throws BlockException {
        long block = guest / blockBytes();
        long place = entryOffset(levels.offset(), block);
        if (place < 0) {
            long coverage = levels.lowerEntries() * blockBytes();
            Run.Kind none = layout.kind(layout.absent());
            return new Run(none, 0, Math.min(max, coverage - guest % coverage));
        }
        long entry = pages.entry(place);
        Run.Kind kind = layout.kind(entry);
        long host = kind == Run.Kind.DATA || kind == Run.Kind.PACKED ? checked(entry, block) : 0;
        long inside = guest - block * blockBytes();
        long length = blockBytes() - inside;
        while (length < max && kind != Run.Kind.PACKED) {
            block++;
            long next = entry(block);
            boolean same = layout.kind(next) == kind
                    && (kind == Run.Kind.DATA
                            ? layout.place(next) == host + inside + length && isPlace(layout.place(next))
                            : layout.prefixBytes() == 0);
            if (!same) {
                break;
            }
            long blocks = kind == Run.Kind.DATA ? 1 : blocksWithEntry(block, next);
            block += blocks - 1;
            length += blocks * blockBytes();
        }
        return new Run(kind, host + inside, Math.min(length, max));
    }

    /// Returns how many blocks from `block` on are known to have its entry, at least 1.
    private long blocksWithEntry(long block, long entry) throws BlockException {
        long place = entryOffset(levels.offset(), block);
        if (place < 0 || levels.isFlat()) {
            return restOfTable(block);
        }
        Page page = pages.page(place);
        int width = layout.form().bytes();
        long max = Math.min(restOfTable(block), (Page.BYTES - place % Page.BYTES) / width);
        long count = 1;
        while (count < max && page.entry(place + count * width) == entry) {
            count++;
        }
        return count;
    }

    /// Tables are small, so they are usually cached after the first access.
    @Override
    public @Nullable Run lookupNow(long guest, long max) throws BlockException {
        for (long block = guest / blockBytes(); block * blockBytes() < guest + max; block++) {
            long place = levels.offset() + layout.index(block) * layout.form().bytes();
            if (!levels.isFlat()) {
                long index = layout.index(block);
                place = levels.offset()
                        + index / levels.lowerEntries() * layout.form().bytes();
                Page upper = pages.pageNow(place);
                long table = upper == null ? -1 : layout.table(upper.entry(place));
                if (table < 0) {
                    return null;
                }
                if (table == 0) {
                    continue;
                }
                place = lowerEntryOffset(table, index, block);
            }
            if (pages.pageNow(place) == null) {
                return null;
            }
        }
        return lookup(guest, max);
    }

    @Override
    public void scan(Pages.Preparation lookups) throws BlockException {
        pages.scan(lookups);
    }

    /// Rejects blocks that overlap, because another program may have allocated the same space.
    @Override
    public boolean replay(List<MappingLog.Change> changes) throws BlockException {
        if (!pages.replay(changes)
                || !TableChecker.check(this, Repair.NONE, _ -> {}).isSound()) {
            pages.forget();
            return false;
        }
        // The commit records the end in the header or the footer.
        long _ = end();
        return true;
    }

    private boolean isPlace(long place) {
        return place >= layout.dataStart() && place < limit;
    }

    private long checked(long entry, long block) throws BlockException {
        long place = layout.place(entry);
        if (!isPlace(place)) {
            throw file.corrupt("block %d has the invalid offset 0x%x".formatted(block, place));
        }
        return place;
    }

    @Override
    public void unpack(long guest, ByteBuffer target) throws BlockException {
        long block = guest / blockBytes();
        long entry = entry(block);
        Unpacked known = last.get();
        if (known == null || known.entry() != entry) {
            known = new Unpacked(entry, ByteBuffer.wrap(layout.unpack(file, backing, entry, block)));
            last = new SoftReference<>(known);
        }
        target.put(known.contents().slice((int) (guest % blockBytes()), target.remaining()));
    }

    @Override
    public boolean packs() {
        return layout.packs();
    }

    @Override
    public void pack(long guest, ByteBuffer contents) throws BlockException {
        ByteBuffer packed = layout.pack(guest / blockBytes(), contents);
        int bytes = packed.remaining();
        reserve(guest);
        long place = take(bytes);
        try {
            file.write(place, packed);
        } catch (BlockException e) {
            // A stream has no gaps. The next allocation zeroes the range.
            boolean _ = deallocate(place, bytes);
            throw e;
        }
        set(guest, place);
    }

    @Override
    public void beforeChange() throws BlockException {
        String damage = file.damage();
        if (damage != null) {
            throw file.corrupt(damage);
        }
        if (!saysChanged()) {
            lock.lock();
            try {
                if (!saysChanged()) {
                    firstChange.run();
                    changed = true;
                }
            } finally {
                lock.unlock();
            }
        }
        if (pages.isFull()) {
            commit();
        }
    }

    @Override
    public boolean saysChanged() {
        return changed && (id == null || id.isWritable());
    }

    /// Formats with a prefix before each block allocate only one block at a time.
    @Override
    public long allocate(long blocks) throws BlockException {
        return take(layout.prefixBytes() + blocks * blockBytes()) + layout.prefixBytes();
    }

    @Override
    public boolean deallocate(long place, long bytes) {
        lock.lock();
        try {
            boolean isLast = place + bytes == end;
            if (isLast) {
                end = place - layout.prefixBytes();
            }
            return isLast;
        } finally {
            lock.unlock();
        }
    }

    /// Other programs leave the bits of unwritten sectors clear.
    @Override
    public void use(long guest) throws BlockException {
        if (!isUsed(guest)) {
            long block = guest / blockBytes();
            fillPrefix(checked(entry(block), block));
            used.add(block);
        }
    }

    @Override
    public boolean isUsed(long guest) {
        return layout.prefixBytes() == 0 || used.contains(guest / blockBytes());
    }

    private void fillPrefix(long place) throws BlockException {
        byte[] ones = new byte[layout.prefixBytes()];
        Arrays.fill(ones, (byte) 0xff);
        file.write(place - ones.length, ByteBuffer.wrap(ones));
    }

    /// Allocates zeroed space after the last block. The prefix is not zeroed, and keeps the space of the old footer.
    private long take(long bytes) throws BlockException {
        lock.lock();
        try {
            long start = layout.aligned(end());
            long first = start + layout.prefixBytes();
            if (layout.place(layout.entry(first)) != first || start > Long.MAX_VALUE / 2 - bytes) {
                throw file.full();
            }
            long length = start + bytes - first;
            if (first < file.size() && !file.gate().growsWithStaleData()) {
                file.zero(first, length, first < openedBytes ? WriteFlag.NONE : WriteFlag.UNMAP);
            }
            file.growZeroed(first, length);
            file.reserve(start + bytes, layout.footerBytes());
            end = start + bytes;
            limit = Math.max(limit, end);
            return start;
        } finally {
            lock.unlock();
        }
    }

    /// Returns the end of the last block. A flat table is scanned, so that space leaked by a crash is
    /// reused. With two levels, the file size is used.
    private long end() throws BlockException {
        if (end < 0) {
            long last = levels.isFlat() ? layout.reservedEnd() : file.size();
            for (long block = 0; levels.isFlat() && block * blockBytes() < size(); block++) {
                long entry = entry(block);
                if (layout.kind(entry) == Run.Kind.DATA || layout.kind(entry) == Run.Kind.PACKED) {
                    last = Math.max(last, checked(entry, block) + blockBytes());
                }
            }
            end = last;
        }
        return end;
    }

    @Override
    public void set(long guest, long place) throws BlockException {
        if (layout.prefixBytes() > 0) {
            fillPrefix(place);
            used.add(guest / blockBytes());
        }
        put(guest / blockBytes(), layout.entry(place));
    }

    /// Changes the entry of a block.
    void put(long block, long entry) throws BlockException {
        reserve(block * blockBytes());
        pages.setL2(entryOffset(levels.offset(), block), entry);
        if (levels.copy() != 0) {
            pages.setL2(entryOffset(levels.copy(), block), entry);
        }
    }

    @Override
    public void reserve(long guest) throws BlockException {
        reserve(levels.offset(), guest / blockBytes());
        if (levels.copy() != 0) {
            reserve(levels.copy(), guest / blockBytes());
        }
    }

    private void reserve(long upper, long block) throws BlockException {
        long place = entryOffset(upper, block);
        if (place < 0) {
            lock.lock();
            try {
                place = entryOffset(upper, block);
                place = place < 0 ? addTable(upper, block) : place;
            } finally {
                lock.unlock();
            }
        }
        pages.reserve(place);
    }

    /// Unlinks the lower table that contains a block's entry.
    void dropTable(long block) throws BlockException {
        long index = layout.index(block);
        for (long upper : new long[] {levels.offset(), levels.copy()}) {
            if (upper != 0) {
                pages.setL1(
                        upper + index / levels.lowerEntries() * layout.form().bytes(), 0);
            }
        }
    }

    /// Returns how many blocks, starting with `block`, have their entries in the same table.
    long restOfTable(long block) {
        return levels.isFlat() ? 1 : levels.lowerEntries() - block % levels.lowerEntries();
    }

    /// Returns how many blocks from `block` on belong to a lower table that does not exist, or 0.
    long blocksWithoutTable(long block) throws BlockException {
        return levels.isFlat() || entryOffset(levels.offset(), block) >= 0 ? 0 : restOfTable(block);
    }

    private long addTable(long upper, long block) throws BlockException {
        int width = layout.form().bytes();
        long index = layout.index(block);
        long place = upper + index / levels.lowerEntries() * width;
        pages.reserve(place);
        // A cached page may still hold the data of a deallocated block, so a table never replaces one.
        end = Math.max(end(), limit);
        long table = take(levels.lowerEntries() * width);
        pages.setL1(place, table / levels.unit());
        return lowerEntryOffset(table, index, block);
    }

    @Override
    public boolean marksZeroes() {
        return layout.zero() != layout.absent();
    }

    @Override
    public void setZero(long guest) throws BlockException {
        put(guest / blockBytes(), layout.zero());
    }

    @Override
    public void commit() throws BlockException {
        pages.commit(this::recordEnd);
    }

    private void recordEnd() throws BlockException {
        lock.lock();
        try {
            if (end >= 0) {
                layout.beforeCommit(file, end);
            }
        } finally {
            lock.unlock();
        }
    }

    /// Records the end of the data again and truncates the file there, because a failed write may have grown it.
    @Override
    public void close() throws BlockException {
        if (changed && file.damage() == null) {
            commit();
            recordEnd();
            long needed = Math.max(openedBytes, end + layout.footerBytes());
            if (end >= 0 && file.size() > needed) {
                boolean _ = file.cut(needed);
            }
            file.sync();
        }
    }
}
