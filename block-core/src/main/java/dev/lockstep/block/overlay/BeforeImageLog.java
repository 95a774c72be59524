package dev.lockstep.block.overlay;

import static dev.lockstep.block.overlay.LogFile.BLOCK_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Extent;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.overlay.BlockIndex.Entry;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.Semaphore;
import org.jspecify.annotations.Nullable;

/// Before-images in blocks of 4 KiB, appended to one file and found through an index in memory.
///
/// Holes and zero blocks are recorded without data. Each block has a checksum, which every read
/// verifies. Data that is all zeroes therefore has another meaning: the disk had a [BadBlock] there, so the
/// before-image is lost, and its reads fail in the same way.
///
/// **Locks.** Saving holds its range exclusively until the blocks are in the index. A read holds its
/// range shared from the lookup to the end of its read of the disk. A writer that finds its range in
/// the index therefore needs no lock: no read of the disk can still be in flight there.
@SuppressWarnings("InvalidBlockTag")
public final class BeforeImageLog implements BeforeImages {
    private static final int STEP_BLOCKS = CopyBuffers.BYTES / BLOCK_BYTES;

    /// How many copy buffers may be in use at once.
    private static final int COPIES_MAX = 16;

    /// Slots that a volatile file has in addition, for those that failed writes leave unused.
    private static final long SPARE_BYTES = (long) COPIES_MAX * STEP_BLOCKS * CopyBuffers.BYTES;

    private static final String NAME = "hidden buffer";

    private final Gate disk;
    private final long size;
    private final LogFile file;
    private final ByteBudget budget;

    /// Null if the log is volatile.
    private final @Nullable LogRecords records;

    private final RangeLock ranges = new RangeLock(BLOCK_BYTES);
    private final Semaphore copies = new Semaphore(COPIES_MAX);
    private final SavedBlocks saved;

    private BeforeImageLog(Gate disk, LogFile file, @Nullable LogRecords records, BlockIndex index, ByteBudget budget) {
        this.disk = disk;
        this.size = disk.size();
        this.file = file;
        this.records = records;
        this.budget = budget;
        saved = new SavedBlocks(index, records, budget);
    }

    /// Creates an empty log that ends with the process. Closing it closes its store.
    public static BeforeImageLog createVolatile(Gate disk, BufferStore stores, ByteBudget budget)
            throws BlockException {
        long most = Math.min(Math.min(disk.size(), budget.limit()), SavedBlocks.ENTRIES_MAX * BLOCK_BYTES);
        Gate store = new Gate(stores.create(
                "hidden", (most & -BLOCK_BYTES) + Math.min(most & -BLOCK_BYTES, SPARE_BYTES) + BLOCK_BYTES));
        return new BeforeImageLog(disk, new LogFile(store, false), null, new BlockIndex(), budget);
    }

    /// Creates an empty durable log that belongs to no checkpoint. The previous contents of `store` are
    /// lost and their space is freed. The caller closes `store`.
    public static BeforeImageLog createDurable(Gate disk, Gate store, ByteBudget budget) throws BlockException {
        LogFile file = new LogFile(store, true);
        return new BeforeImageLog(disk, file, LogRecords.empty(file, disk), new BlockIndex(), budget);
    }

    /// Opens a durable log with its contents. The caller closes `store`.
    ///
    /// @throws BlockException `CORRUPT` if it is damaged
    public static BeforeImageLog openDurable(Gate disk, Gate store, ByteBudget budget) throws BlockException {
        LogFile file = new LogFile(store, true);
        BlockIndex index = new BlockIndex();
        return new BeforeImageLog(disk, file, LogRecords.recover(file, disk, index), index, budget);
    }

    /// Durably assigns a durable log, which is still empty, to a checkpoint.
    public void rename(MapHeader.Name name) throws BlockException {
        Objects.requireNonNull(records, "a volatile log has no name").rename(name);
    }

    @Override
    public void save(long offset, long length, boolean erasing) throws BlockException {
        long first = offset / BLOCK_BYTES;
        long end = blockAfter(offset + length);
        if (saved.nextMissing(first, end) == end) {
            return;
        }
        try (var _ = ranges.exclusive(offset, length)) {
            for (long at = saved.nextMissing(first, end); at < end; ) {
                long stop = saved.nextSaved(at, end);
                // Asking for holes costs more than reading a few of them.
                if (stop - at >= STEP_BLOCKS) {
                    at = saveByExtents(at, stop, erasing);
                } else {
                    copy(at, stop, erasing, false);
                }
                at = saved.nextMissing(at, end);
            }
        }
    }

    @Override
    public boolean saveNow(long offset, long length) throws BlockException {
        long end = blockAfter(offset + length);
        long first = saved.nextMissing(offset / BLOCK_BYTES, end);
        if (first == end) {
            return true;
        }
        try (RangeLock.Hold hold = end - first > STEP_BLOCKS ? null : ranges.tryExclusive(offset, length)) {
            return hold != null && saved.nextSaved(first, end) == end && copy(first, end, false, true);
        }
    }

    /// Saves missing blocks from `first` on, at least one. Returns the block after the last one saved.
    private long saveByExtents(long first, long end, boolean erasing) throws BlockException {
        long at = first;
        for (Extent extent : disk.extents(first * BLOCK_BYTES, byteOffset(end) - first * BLOCK_BYTES)) {
            if (extent.kind() != Extent.Kind.DATA && at < wholeBlocksEnd(extent.end())) {
                addZeroes(at, wholeBlocksEnd(extent.end()), erasing);
                at = wholeBlocksEnd(extent.end());
            }
            for (long stop = blockAfter(extent.end()); at < stop; at = Math.min(stop, at + STEP_BLOCKS)) {
                copy(at, Math.min(stop, at + STEP_BLOCKS), erasing, false);
            }
        }
        return at;
    }

    /// Reads at most [#STEP_BLOCKS] missing blocks from the disk and saves them.
    ///
    /// @param now whether to return false instead of blocking; some blocks may be saved by then
    private boolean copy(long first, long end, boolean erasing, boolean now) throws BlockException {
        ByteBuffer buffer = takeBuffer(now);
        if (buffer == null) {
            return false;
        }
        try {
            int count = (int) (end - first);
            BitSet lost = new BitSet(0);
            buffer.limit((int) (byteOffset(end) - first * BLOCK_BYTES));
            if (!now) {
                readAroundBadBlocks(first * BLOCK_BYTES, buffer, lost);
            } else if (!disk.readNow(first * BLOCK_BYTES, buffer)) {
                return false;
            }
            Zeroes.put(buffer.limit(count * BLOCK_BYTES));
            for (int from = 0, to; from < count; from = to) {
                boolean zero = isZero(buffer, from) && !lost.get(from);
                to = from + 1;
                while (to < count && (isZero(buffer, to) && !lost.get(to)) == zero) {
                    to++;
                }
                if (zero) {
                    addZeroes(first + from, first + to, erasing);
                } else if (!addData(first + from, buffer.slice(from * BLOCK_BYTES, (to - from) * BLOCK_BYTES), now)) {
                    return false;
                }
            }
            return true;
        } finally {
            recycle(buffer);
        }
    }

    /// Fills a buffer from index 0, with zeroes for the bad blocks, whose indices `lost` receives.
    private void readAroundBadBlocks(long offset, ByteBuffer buffer, BitSet lost) throws BlockException {
        if (!BadBlock.tryRead(disk::read, offset, buffer)) {
            for (int at = 0; at < buffer.limit(); at += BLOCK_BYTES) {
                ByteBuffer block = buffer.slice(at, Math.min(BLOCK_BYTES, buffer.limit() - at));
                if (buffer.limit() <= BLOCK_BYTES || !BadBlock.tryRead(disk::read, offset + at, block)) {
                    Zeroes.put(block);
                    lost.set(at / BLOCK_BYTES);
                }
            }
        }
        buffer.position(buffer.limit());
    }

    private static boolean isZero(ByteBuffer blocks, int index) {
        return Zeroes.fill(blocks, index * BLOCK_BYTES, BLOCK_BYTES);
    }

    private void addZeroes(long first, long end, boolean erasing) throws BlockException {
        long bytes = erasing ? BLOCK_BYTES : (end - first) * BLOCK_BYTES;
        reserve(first, bytes);
        saved.add(List.of(Entry.zeroes(first, end)), bytes);
    }

    private boolean addData(long first, ByteBuffer blocks, boolean now) throws BlockException {
        int bytes = blocks.remaining();
        reserve(first, bytes);
        int slot = -1;
        try {
            slot = file.append(blocks, now);
        } finally {
            if (slot < 0) {
                budget.release(bytes);
            }
        }
        if (slot >= 0) {
            List<Entry> entries = new ArrayList<>(bytes / BLOCK_BYTES);
            for (int block = 0; block < bytes / BLOCK_BYTES; block++) {
                entries.add(Entry.data(first + block, slot + block, LogFile.checksum(blocks, block)));
            }
            saved.add(entries, bytes);
        }
        return slot >= 0;
    }

    private void reserve(long block, long bytes) throws BlockException {
        String reason;
        if (saved.isFull()) {
            reason =
                    "the buffers are full, their index takes a third of the Java heap; lower --buffer-limit or raise -Xmx";
        } else if (budget.reserve(bytes)) {
            return;
        } else {
            reason = "the buffers are full, %d of %d bytes are in use".formatted(budget.used(), budget.limit());
        }
        throw BlockException.at(Kind.NO_SPACE, this, "copy", block * BLOCK_BYTES, bytes, reason);
    }

    @Override
    public boolean isSynced() {
        return records == null || records.isSynced();
    }

    @Override
    public void flush() throws BlockException {
        if (records != null) {
            records.sync();
        }
    }

    @Override
    public @Nullable Extent nextHeld(long offset) {
        Entry entry = offset < size ? saved.next(offset / BLOCK_BYTES) : null;
        if (entry == null) {
            return null;
        }
        long start = Math.max(offset, entry.block() * BLOCK_BYTES);
        return Extent.of(start, byteOffset(entry.end()) - start, entry.isZero() ? Extent.Kind.HOLE : Extent.Kind.DATA);
    }

    @Override
    public void drop(long offset, long length) {
        saved.drop(blockAfter(offset), wholeBlocksEnd(offset + length));
    }

    @Override
    public long heldBytes() {
        return saved.heldBytes();
    }

    @Override
    public long usedBytes() {
        return saved.usedBytes();
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        try (var _ = ranges.shared(offset, target.remaining())) {
            readLocked(offset, target, false);
        }
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        try (RangeLock.Hold hold = ranges.tryShared(offset, target.remaining())) {
            return hold != null && readLocked(offset, target, true);
        }
    }

    private boolean readLocked(long offset, ByteBuffer target, boolean now) throws BlockException {
        long end = offset + target.remaining();
        for (long at = offset; at < end; ) {
            ByteBuffer rest = target.slice(target.position() + (int) (at - offset), (int) (end - at));
            Entry entry = saved.next(at / BLOCK_BYTES);
            long savedFrom = entry == null ? end : Math.min(end, entry.block() * BLOCK_BYTES);
            if (entry == null || savedFrom > at) {
                if (!readDisk(at, rest.limit((int) (savedFrom - at)), now)) {
                    return false;
                }
            } else if (entry.isZero()) {
                Zeroes.put(rest.limit((int) (Math.min(end, entry.end() * BLOCK_BYTES) - at)));
            } else if (!readSaved(entry, (int) (at % BLOCK_BYTES), rest, now)) {
                return false;
            }
            at += rest.position();
        }
        target.position(target.limit());
        return true;
    }

    private boolean readDisk(long offset, ByteBuffer target, boolean now) throws BlockException {
        if (now) {
            return disk.readNow(offset, target);
        }
        disk.read(offset, target);
        return true;
    }

    /// Fills the start of `target` from `first` and the blocks that follow it in both disk and file.
    ///
    /// @param skip how many bytes of the first block are not wanted
    private boolean readSaved(Entry first, int skip, ByteBuffer target, boolean now) throws BlockException {
        List<Entry> run =
                saved.consecutive(first, (int) Math.min(STEP_BLOCKS, blockAfter((long) skip + target.remaining())));
        ByteBuffer buffer = takeBuffer(now);
        if (buffer == null) {
            return false;
        }
        try {
            if (!file.read(first.slot(), buffer.limit(run.size() * BLOCK_BYTES), now)) {
                return false;
            }
            for (int block = 0; block < run.size(); block++) {
                if (LogFile.checksum(buffer, block) != run.get(block).checksum() || isZero(buffer, block)) {
                    throw BadBlock.at(this, run.get(block).block() * BLOCK_BYTES);
                }
            }
            target.put(buffer.slice(skip, Math.min(target.remaining(), buffer.limit() - skip)));
            return true;
        } finally {
            recycle(buffer);
        }
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        long end = offset + length;
        try (var _ = ranges.shared(offset, length)) {
            Extent held = nextHeld(offset);
            if (held == null || held.offset() > offset) {
                long missing = (held == null ? end : Math.min(end, held.offset())) - offset;
                return disk.extents(offset, missing).stream()
                        .map(e -> new Extent(e.offset(), e.length(), e.kind(), e.depth() == 0 ? 0 : e.depth() + 1))
                        .toList();
            }
            long stop = held.end();
            for (Extent more = nextHeld(stop);
                    stop < end && more != null && more.offset() == stop && more.kind() == held.kind();
                    more = nextHeld(stop)) {
                stop = more.end();
            }
            return List.of(Extent.of(offset, Math.min(end, stop) - offset, held.kind()));
        }
    }

    private @Nullable ByteBuffer takeBuffer(boolean now) {
        if (!now) {
            copies.acquireUninterruptibly();
        } else if (!copies.tryAcquire()) {
            return null;
        }
        boolean taken = false;
        try {
            ByteBuffer buffer = CopyBuffers.take();
            taken = true;
            return buffer;
        } finally {
            if (!taken) {
                copies.release();
            }
        }
    }

    private void recycle(ByteBuffer buffer) {
        CopyBuffers.giveBack(buffer);
        copies.release();
    }

    private static long blockAfter(long offset) {
        return Math.ceilDiv(offset, BLOCK_BYTES);
    }

    /// Returns the block after the last one that lies wholly before `offset`. The disk's last block may
    /// be short.
    private long wholeBlocksEnd(long offset) {
        return offset == size ? blockAfter(size) : offset / BLOCK_BYTES;
    }

    private long byteOffset(long block) {
        return Math.min(size, block * BLOCK_BYTES);
    }

    @Override
    public String description() {
        return NAME;
    }

    @Override
    public long size() {
        return size;
    }

    @Override
    public Capabilities capabilities() {
        return Capabilities.FULL.asReadOnly();
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        discard(offset, source.remaining());
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        discard(offset, length);
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        throw BlockException.at(Kind.READ_ONLY, this, "write", offset, length, "it is read-only");
    }

    @Override
    public void close() throws BlockException {
        if (records == null) {
            file.device().device().close();
        }
    }
}
