package dev.lockstep.block.checksum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BufferPool;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.SectorSeals.Outcome;
import dev.lockstep.block.file.IoPool;
import dev.lockstep.block.format.HostFile;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.BitSet;
import java.util.List;
import java.util.Map;
import java.util.NavigableSet;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.LongUnaryOperator;
import java.util.stream.Stream;
import java.util.zip.CRC32C;
import org.jspecify.annotations.Nullable;

/// A file that has a checksum for each 4 KiB block of an image.
///
/// A header, which belongs to the file's user, is followed by 4 bytes for each block, little-endian: its CRC-32C, XOR
/// that of a block of zeroes. A hole in the image therefore corresponds to a hole in this file. The last block is
/// padded with zeroes.
///
/// Changes are collected in memory by page and written by [#sync], since a file write for each small change would be
/// slow. Thread-safe; the caller serialises changes to the same blocks.
public final class ChecksumFile {
    /// The size of a block.
    public static final int BLOCK_BYTES = 4096;

    /// The number of checksums in a page of the file.
    static final int PAGE_BLOCKS = 1024;

    private static final byte[] ZEROES = new byte[BLOCK_BYTES];
    private static final int[] ZERO_PAGE = new int[PAGE_BLOCKS];
    private static final int ZERO_CRC = crc(ByteBuffer.wrap(ZEROES));
    private static final int EXTENTS_MAX = 1024;

    /// Limits the reads that a sync must catch up on.
    private static final int PARTIAL_PAGES_MAX = 32;

    /// Handles checksums that can be neither read nor kept. If it returns, their values are undefined.
    public interface LossHandler {
        void lost(long first, long end, BlockException cause) throws BlockException;
    }

    private final HostFile file;
    private final long headerBytes;
    private final ChecksumCache cache;
    private final long key;
    private final LossHandler losses;

    /// Not in use until the file's user opens them.
    final SectorSeals seals;

    /// The pages that differ from the file, by number. The cache has an equal page or none. An array is reused after
    /// its removal, which takes its monitor, so a reader needs either that or the lock of the page.
    private final ConcurrentSkipListMap<Long, int[]> dirty = new ConcurrentSkipListMap<>();

    /// The dirty pages that have not been read yet, each with the indexes of its valid checksums. The cache has none.
    private final Map<Long, BitSet> partial = new ConcurrentHashMap<>();

    /// The pages that need new seals and found no space among the dirty ones. They are read again to be written.
    private final NavigableSet<Long> unsealed = new ConcurrentSkipListSet<>();

    /// Serialises the loading, changing and writing of each page. Its unit is one page.
    private final RangeLock pages = new RangeLock();

    private final IoPool pool = new IoPool();
    private final AtomicBoolean needsSync = new AtomicBoolean();

    /// Uses a file whose errors fail the requests that meet them.
    public ChecksumFile(HostFile file, long headerBytes, ChecksumCache cache) {
        this(file, headerBytes, cache, (_, _, cause) -> {
            throw cause;
        });
    }

    /// Uses a file whose errors go to a handler.
    public ChecksumFile(HostFile file, long headerBytes, ChecksumCache cache, LossHandler losses) {
        this.file = file;
        this.headerBytes = headerBytes;
        this.cache = cache;
        this.key = cache.newFile();
        this.losses = losses;
        seals = new SectorSeals(file);
    }

    /// Returns the checksum of the block at an absolute index of a buffer. What lies beyond the limit counts as zeroes.
    public static int checksum(ByteBuffer data, int index) {
        return crc(data.slice(index, Math.min(BLOCK_BYTES, data.limit() - index))) ^ ZERO_CRC;
    }

    /// Returns the checksums of the blocks from a buffer's position to its limit.
    public static int[] checksums(ByteBuffer data) {
        int[] checksums = new int[Math.ceilDiv(data.remaining(), BLOCK_BYTES)];
        for (int block = 0; block < checksums.length; block++) {
            checksums[block] = checksum(data, data.position() + block * BLOCK_BYTES);
        }
        return checksums;
    }

    /// Returns the form of a checksum that a member stores for written data. It is never 0, so written zeroes differ
    /// from a part of the file that has been erased.
    static int asWritten(int checksum) {
        return checksum == 0 ? ZERO_CRC : checksum;
    }

    /// Whether the block at an absolute index of a buffer has the checksum that a member has stored.
    public static boolean matches(int stored, ByteBuffer data, int index) {
        return matches(stored, checksum(data, index));
    }

    static boolean matches(int stored, int computed) {
        return stored == computed || stored == asWritten(computed);
    }

    private static int crc(ByteBuffer data) {
        int padding = BLOCK_BYTES - data.remaining();
        CRC32C crc = new CRC32C();
        crc.update(data);
        if (padding > 0) {
            crc.update(ZEROES, 0, padding);
        }
        return (int) crc.getValue();
    }

    private long position(long block) {
        return headerBytes + block * Integer.BYTES;
    }

    /// Whether the file is long enough for a number of blocks.
    public boolean covers(long blocks) {
        return file.size() >= position(blocks);
    }

    /// Extends the file for a number of blocks.
    public void grow(long blocks) throws BlockException {
        try (var _ = pages.exclusive(0, Long.MAX_VALUE)) {
            needsSync.compareAndSet(false, seals.grow(blocks));
        }
        if (!covers(blocks)) {
            file.grow(position(Math.ceilDiv(blocks, PAGE_BLOCKS) * PAGE_BLOCKS));
            needsSync.set(true);
        }
    }

    /// Returns the checksums of consecutive blocks.
    public int[] read(long first, int count) throws BlockException {
        return Objects.requireNonNull(read(first, count, true));
    }

    /// Returns the checksums of consecutive blocks; null if that would block and may not.
    int @Nullable [] read(long first, int count, boolean mayBlock) throws BlockException {
        int[] checksums = new int[count];
        for (int done = 0, length; done < count; done += length) {
            long number = (first + done) / PAGE_BLOCKS;
            int index = (int) ((first + done) % PAGE_BLOCKS);
            length = Math.min(count - done, PAGE_BLOCKS - index);
            if (cache.read(key, number, index, checksums, done, length)
                    || readDirty(number, index, checksums, done, length)) {
                continue;
            }
            try (var hold = lock(number, mayBlock)) {
                int[] page = hold == null ? null : load(number, mayBlock);
                if (page == null) {
                    return null;
                }
                System.arraycopy(page, index, checksums, done, length);
            }
        }
        return checksums;
    }

    /// Changes the checksums of consecutive blocks.
    public void write(long first, int[] checksums) throws BlockException {
        boolean _ = write(first, checksums, true, false);
    }

    /// Changes the checksums of consecutive blocks. It usually does not wait for the drive to read their page, so an
    /// unreadable page may be reported later.
    ///
    /// @return false if that would block and may not. Some of them may have changed
    boolean write(long first, int[] checksums, boolean mayBlock) throws BlockException {
        if (partial.size() >= PARTIAL_PAGES_MAX) {
            completePages(false);
        }
        return write(first, checksums, mayBlock, partial.size() < PARTIAL_PAGES_MAX);
    }

    private boolean write(long first, int[] checksums, boolean mayBlock, boolean mayDefer) throws BlockException {
        for (int done = 0, length; done < checksums.length; done += length) {
            long number = (first + done) / PAGE_BLOCKS;
            int index = (int) ((first + done) % PAGE_BLOCKS);
            length = Math.min(checksums.length - done, PAGE_BLOCKS - index);
            if (!makeSpace(number, mayBlock)) {
                return false;
            }
            try (var hold = lock(number, mayBlock)) {
                int[] page = hold == null ? null : load(number, mayBlock && !mayDefer);
                if (page == null && hold != null && mayDefer) {
                    // The attempt has made the kernel begin the read.
                    partial.computeIfAbsent(number, _ -> new BitSet()).set(index, index + length);
                    page = markDirty(number, ZERO_PAGE);
                }
                if (page == null) {
                    return false;
                }
                if (seals.trust(first + done, first + done + length)
                        || !Arrays.equals(checksums, done, done + length, page, index, index + length)) {
                    System.arraycopy(checksums, done, markDirty(number, page), index, length);
                    cache.update(key, number, index, checksums, done, length);
                }
            }
        }
        return true;
    }

    /// Reads the pages whose reading a write has deferred.
    void completePages(boolean mayBlock) throws BlockException {
        for (long number : List.copyOf(partial.keySet())) {
            try (var hold = lock(number, mayBlock)) {
                if (hold != null) {
                    int[] _ = load(number, mayBlock);
                }
            }
        }
    }

    private RangeLock.@Nullable Hold lock(long number, boolean mayBlock) {
        return mayBlock ? pages.exclusive(number, 1) : pages.tryExclusive(number, 1);
    }

    /// Copies checksums of a page whose lock a slow write may hold. Returns false unless it is dirty and complete.
    @SuppressWarnings("ReferenceEquality")
    private boolean readDirty(long number, int index, int[] target, int at, int count) {
        int[] page = dirty.get(number);
        if (page == null) {
            return false;
        }
        synchronized (page) {
            boolean isValid = dirty.get(number) == page && !partial.containsKey(number);
            System.arraycopy(page, index, target, at, isValid ? count : 0);
            return isValid;
        }
    }

    /// Returns the array that takes the changes of a locked page, which has some checksums unless it is dirty already.
    private int[] markDirty(long number, int[] checksums) {
        return dirty.computeIfAbsent(number, _ -> cache.takeDirty(checksums));
    }

    private void markClean(long number) {
        unsealed.remove(number);
        int[] page = dirty.get(number);
        if (page != null) {
            synchronized (page) {
                dirty.remove(number);
                partial.remove(number);
            }
            cache.releaseDirty(page);
        }
    }

    /// Returns a page that the caller has locked, as a copy unless it is dirty; null if that would block and may not.
    private int @Nullable [] load(long number, boolean mayBlock) throws BlockException {
        int[] page = dirty.get(number);
        if (page != null && !partial.containsKey(number)) {
            return page;
        }
        page = new int[PAGE_BLOCKS];
        if (cache.read(key, number, 0, page, 0, PAGE_BLOCKS)) {
            return page;
        }
        Outcome sealed = Outcome.CURRENT;
        ByteBuffer buffer = BufferPool.SHARED.take(PAGE_BLOCKS * Integer.BYTES);
        try {
            if (!file.readNow(position(number * PAGE_BLOCKS), buffer)) {
                if (!mayBlock) {
                    return null;
                }
                file.read(position(number * PAGE_BLOCKS), buffer);
            }
            sealed = seals.check(number, buffer.flip(), mayBlock);
            if (sealed == Outcome.WOULD_BLOCK) {
                return null;
            }
            buffer.slice().order(ByteOrder.LITTLE_ENDIAN).asIntBuffer().get(page);
        } catch (BlockException e) {
            losses.lost(number * PAGE_BLOCKS, (number + 1) * PAGE_BLOCKS, e);
        } finally {
            BufferPool.SHARED.release(buffer);
        }
        page = complete(number, page);
        if (sealed == Outcome.OUTDATED && cache.isFull()) {
            unsealed.add(number);
        } else if (sealed == Outcome.OUTDATED) {
            markDirty(number, page);
        }
        cache.put(key, number, page);
        return page;
    }

    /// Returns a locked page, given what the file holds. A partial page is filled in place, for readers without a lock.
    private int[] complete(long number, int[] stored) {
        BitSet valid = partial.get(number);
        if (valid == null) {
            return stored;
        }
        int[] page = Objects.requireNonNull(dirty.get(number));
        valid.stream().forEach(index -> {
            stored[index] = page[index];
            boolean _ = seals.trust(number * PAGE_BLOCKS + index, number * PAGE_BLOCKS + index + 1);
        });
        System.arraycopy(stored, 0, page, 0, PAGE_BLOCKS);
        partial.remove(number);
        return page;
    }

    /// Writes other pages while the cache has no space for one more.
    private boolean makeSpace(long wanted, boolean mayBlock) throws BlockException {
        while (cache.isFull() && !dirty.containsKey(wanted)) {
            Long lower = dirty.lowerKey(wanted);
            Long number = lower == null ? dirty.higherKey(wanted) : lower;
            if (number == null) {
                break;
            }
            try (var hold = lock(number, mayBlock)) {
                if (hold == null || !evict(number, mayBlock)) {
                    return false;
                }
            }
        }
        return true;
    }

    private boolean evict(long number, boolean mayBlock) throws BlockException {
        try {
            return store(number, mayBlock);
        } catch (BlockException e) {
            losses.lost(number * PAGE_BLOCKS, (number + 1) * PAGE_BLOCKS, e);
            forget(number, number + 1);
            return true;
        }
    }

    /// Writes a page that the caller has locked, if it is dirty or needs new seals.
    private boolean store(long number, boolean mayBlock) throws BlockException {
        if (!dirty.containsKey(number) && !unsealed.contains(number)) {
            return true;
        }
        int[] page = load(number, mayBlock);
        if (page == null) {
            return false;
        }
        ByteBuffer buffer = BufferPool.SHARED.take(PAGE_BLOCKS * Integer.BYTES);
        try {
            buffer.slice().order(ByteOrder.LITTLE_ENDIAN).asIntBuffer().put(page);
            if (mayBlock) {
                file.write(position(number * PAGE_BLOCKS), buffer);
            } else if (!file.writeNow(position(number * PAGE_BLOCKS), buffer)) {
                return false;
            }
            if (!seals.store(number, buffer, mayBlock)) {
                return false;
            }
        } finally {
            BufferPool.SHARED.release(buffer);
        }
        needsSync.set(true);
        markClean(number);
        return true;
    }

    /// Changes the seal of a sector while its page is locked, and has that page written again.
    void reseal(long sector, Runnable change) throws BlockException {
        long number = sector / SectorSeals.PAGE_SECTORS;
        try (var _ = pages.exclusive(number, 1)) {
            markDirty(number, Objects.requireNonNull(load(number, true)));
            change.run();
        }
    }

    /// Writes a page again from memory. Its checksums are lost if it is neither cached nor readable, or that fails.
    void rewrite(long number) throws BlockException {
        try (var _ = pages.exclusive(number, 1)) {
            markDirty(number, Objects.requireNonNull(load(number, true)));
            boolean _ = evict(number, true);
        }
    }

    private void forget(long firstPage, long endPage) {
        cache.remove(key, firstPage, endPage);
        unsealed.subSet(firstPage, endPage).clear();
        dirty.subMap(firstPage, endPage).keySet().forEach(this::markClean);
    }

    /// Has the pages that are not dirty read from the file again.
    void forgetCleanPages() {
        cache.remove(key, 0, Long.MAX_VALUE);
    }

    /// Drops all pages from memory, including the changes that have not been written.
    void dropPages() {
        try (var _ = pages.exclusive(0, Long.MAX_VALUE)) {
            forget(0, Long.MAX_VALUE);
        }
    }

    /// Records that the blocks from `first` to before `end` hold zeroes.
    public void zero(long first, long end) throws BlockException {
        long firstPage = Math.ceilDiv(first, PAGE_BLOCKS);
        long endPage = end / PAGE_BLOCKS;
        if (firstPage >= endPage) {
            write(first, new int[(int) (end - first)]);
            return;
        }
        write(first, new int[(int) (firstPage * PAGE_BLOCKS - first)]);
        write(endPage * PAGE_BLOCKS, new int[(int) (end % PAGE_BLOCKS)]);
        try (var _ = pages.exclusive(firstPage, endPage - firstPage)) {
            try {
                long start = position(firstPage * PAGE_BLOCKS);
                file.zero(start, position(endPage * PAGE_BLOCKS) - start, WriteFlag.UNMAP);
                seals.zero(firstPage, endPage);
            } catch (BlockException e) {
                losses.lost(firstPage * PAGE_BLOCKS, endPage * PAGE_BLOCKS, e);
            }
            needsSync.set(true);
            forget(firstPage, endPage);
        }
    }

    /// Returns the first block from `first` on whose checksum is not that of zeroes, or `end`.
    long nextNonZero(long first, long end) throws BlockException {
        long at = first;
        while (at < end) {
            at = end - at > PAGE_BLOCKS ? skipHole(at, end) : at;
            for (int checksum : read(at, (int) Math.min(PAGE_BLOCKS, end - at))) {
                if (!matches(checksum, 0)) {
                    return at;
                }
                at++;
            }
        }
        return end;
    }

    /// Returns the first block from `first` on whose checksum is not in a hole of the file, or `end`.
    long skipHole(long first, long end) throws BlockException {
        Long changed = dirty.ceilingKey(first / PAGE_BLOCKS);
        Extent next = ExtentLimit.first(file.gate(), position(first), position(end) - position(first));
        long holeEnd = next.kind() == Extent.Kind.DATA ? first : first + next.length() / Integer.BYTES;
        return changed == null ? holeEnd : Math.clamp(changed * PAGE_BLOCKS, first, holeEnd);
    }

    /// Corrects at least the start of an image's extents. A hole whose checksum is not that of zeroes becomes data, so
    /// that a copy reads it and finds the damage.
    ///
    /// @param nextBad returns the first block from a given one on that counts as data for another reason
    public List<Extent> checkHoles(List<Extent> extents, LongUnaryOperator nextBad) throws BlockException {
        List<Extent> found = new ArrayList<>();
        for (Extent extent : extents) {
            for (long at = extent.offset();
                    at < extent.end();
                    at = found.getLast().end()) {
                if (found.size() >= extents.size() + EXTENTS_MAX) {
                    return found;
                }
                found.add(extent.kind() == Extent.Kind.DATA ? extent : checkHole(extent, at, nextBad));
            }
        }
        return found;
    }

    private Extent checkHole(Extent hole, long offset, LongUnaryOperator nextBad) throws BlockException {
        long first = offset / BLOCK_BYTES;
        long data = nextNonZero(first, Math.min(nextBad.applyAsLong(first), Math.ceilDiv(hole.end(), BLOCK_BYTES)));
        return data > first
                ? new Extent(offset, Math.min(hole.end(), data * BLOCK_BYTES) - offset, hole.kind(), hole.depth())
                : Extent.of(offset, Math.min(hole.end(), (data + 1) * BLOCK_BYTES) - offset, Extent.Kind.DATA);
    }

    /// Writes all changes to the file, and gives up those for which that fails.
    void evictDirtyPages() throws BlockException {
        for (long number : unwrittenPages()) {
            try (var _ = pages.exclusive(number, 1)) {
                boolean _ = evict(number, true);
            }
        }
    }

    boolean hasDirtyPages() {
        return !dirty.isEmpty() || !unsealed.isEmpty();
    }

    private List<Long> unwrittenPages() {
        return Stream.concat(List.copyOf(dirty.keySet()).stream(), List.copyOf(unsealed).stream())
                .toList();
    }

    /// Writes all changes to the file, without a sync. After a failure they are still in memory.
    void writeDirtyPages() throws BlockException {
        if (hasDirtyPages()) {
            // Scattered writes leave a page each, and a virtual thread might switch threads for every one.
            pool.<@Nullable Void>call(this::storeAll);
        }
    }

    private @Nullable Void storeAll() throws BlockException {
        for (long number : unwrittenPages()) {
            try (var _ = pages.exclusive(number, 1)) {
                boolean _ = store(number, true);
            }
        }
        return null;
    }

    /// Makes all changes durable.
    public void sync() throws BlockException {
        writeDirtyPages();
        file.sync();
    }

    /// Makes the written pages durable, and returns whether there were any. One thread at a time may call it.
    boolean syncWrittenPages() throws BlockException {
        boolean hasWritten = needsSync.getAndSet(false);
        if (hasWritten) {
            file.sync();
        }
        return hasWritten;
    }
}
