package dev.lockstep.block.quorum.vote;

import static dev.lockstep.block.quorum.vote.ChecksumTable.PAGE_BLOCKS;
import static dev.lockstep.block.quorum.vote.ChecksumTable.REGION_BYTES;

import dev.lockstep.block.Budgets;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.ChecksumCache;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// The contents of a [ChecksumTable]: its pages in the copies and in the cache, and the changes in memory.
/// Thread-safe; the caller serialises changes of the same blocks.
///
/// The present version of a page is that of any copy that is not stale there, with `writing` and then `pending`
/// applied. A cached page is always the present version.
final class ChecksumPages {
    /// About this many pages are written before a flush.
    private static final int BATCH_PAGES = 256;

    private static final int[] ZERO_PAGE = new int[PAGE_BLOCKS];

    /// The memory that the pending changes of all quorums in this process take, in bytes.
    private static final AtomicLong PENDING_BYTES = new AtomicLong();

    private final Ledger ledger;
    private final ChecksumCopies copies;
    private final ChecksumCache cache = ChecksumCache.SHARED;
    private final long cacheKey = cache.newFile();

    /// Guards the fields up to `batches`, and changes of the cached pages. No I/O is done under it.
    private final ReentrantLock lock = new ReentrantLock();

    private final ChecksumChanges pending = new ChecksumChanges();

    /// The changes that are being written. A copy may have any part of them.
    private ChecksumChanges writing = new ChecksumChanges();

    /// Counts the times that `writing` was dropped. A page that was read before that may lack those changes.
    private long batches;

    /// Admits one writer of pages. Guards `cursor`.
    private final ReentrantLock writer = new ReentrantLock();

    /// The page with which the next batch begins. Going round lets each page collect as many changes as possible.
    private long cursor;

    ChecksumPages(Ledger ledger, ChecksumCopies copies) {
        this.ledger = ledger;
        this.copies = copies;
    }

    private <T extends @Nullable Object> T locked(Supplier<T> query) {
        lock.lock();
        try {
            return query.get();
        } finally {
            lock.unlock();
        }
    }

    /// Changes `pending`, and accounts for its memory.
    private void change(Runnable change) {
        lock.lock();
        try {
            long before = pending.bytes();
            change.run();
            PENDING_BYTES.addAndGet(pending.bytes() - before);
        } finally {
            lock.unlock();
        }
    }

    /// Returns the checksums of consecutive blocks; null if no copy returns them, or they may not be waited for.
    int @Nullable [] get(long firstBlock, int count, boolean mayBlock) {
        int[] checksums = new int[count];
        for (int done = 0; done < count; ) {
            long number = (firstBlock + done) / PAGE_BLOCKS;
            int index = (int) ((firstBlock + done) % PAGE_BLOCKS);
            int length = Math.min(count - done, PAGE_BLOCKS - index);
            if (!cache.read(cacheKey, number, index, checksums, done, length)) {
                int[] page = load(number, mayBlock);
                if (page == null) {
                    return null;
                }
                System.arraycopy(page, index, checksums, done, length);
            }
            done += length;
        }
        return checksums;
    }

    /// Returns the present version of a page, and caches it.
    private int @Nullable [] load(long number, boolean mayBlock) {
        while (true) {
            long before = locked(() -> batches);
            int[] stored = locked(() -> isZeroed(number)) ? new int[PAGE_BLOCKS] : readAnyCopy(number, mayBlock);
            if (stored == null) {
                return null;
            }
            lock.lock();
            try {
                if (batches == before) {
                    applyChanges(number, stored);
                    cache.put(cacheKey, number, stored);
                    return stored;
                }
            } finally {
                lock.unlock();
            }
        }
    }

    private boolean isZeroed(long number) {
        return writing.zeroed.intersects(number, number + 1) || pending.zeroed.intersects(number, number + 1);
    }

    private void applyChanges(long number, int[] page) {
        writing.applyTo(number, page);
        pending.applyTo(number, page);
    }

    /// A drive that returns only zeroes would vouch for its own data, so a page of zeroes needs a second copy.
    private int @Nullable [] readAnyCopy(long number, boolean mayBlock) {
        int[] zeroes = null;
        for (ChecksumCopy copy : copies.holders(number)) {
            int[] page = mayBlock ? copies.read(copy, number) : copies.readNow(copy, number);
            if (page == null && !mayBlock) {
                return null;
            } else if (page != null && (zeroes != null || !Arrays.equals(page, ZERO_PAGE))) {
                return page;
            }
            zeroes = page == null ? zeroes : page;
        }
        return zeroes;
    }

    /// Returns a page as each copy has it, for a block that does not match the cached one.
    List<int[]> readAllCopies(long number) {
        long before = locked(() -> batches);
        List<int[]> pages = copies.holders(number).stream()
                .<int[]>mapMulti((copy, found) -> {
                    int[] page = copies.read(copy, number);
                    if (page != null) {
                        found.accept(page);
                    }
                })
                .toList();
        boolean isPresent = locked(() -> {
            pages.forEach(it -> applyChanges(number, it));
            return batches == before;
        });
        return isPresent ? pages : readAllCopies(number);
    }

    /// Changes the checksums of consecutive blocks. It does no I/O.
    void put(long firstBlock, int[] checksums) {
        change(() -> {
            for (int done = 0; done < checksums.length; ) {
                long number = (firstBlock + done) / PAGE_BLOCKS;
                int index = (int) ((firstBlock + done) % PAGE_BLOCKS);
                int length = Math.min(checksums.length - done, PAGE_BLOCKS - index);
                pending.put(number, index, checksums, done, length);
                cache.update(cacheKey, number, index, checksums, done, length);
                done += length;
            }
        });
    }

    /// Records that the blocks from `first` to before `end` hold zeroes. It does no I/O.
    void zero(long first, long end) {
        long firstPage = Math.ceilDiv(first, PAGE_BLOCKS);
        long endPage = end / PAGE_BLOCKS;
        if (firstPage >= endPage) {
            put(first, new int[(int) (end - first)]);
            return;
        }
        put(first, new int[(int) (firstPage * PAGE_BLOCKS - first)]);
        put(endPage * PAGE_BLOCKS, new int[(int) (end % PAGE_BLOCKS)]);
        change(() -> {
            pending.zero(firstPage, endPage);
            cache.remove(cacheKey, firstPage, endPage);
        });
    }

    /// Returns the parts of a range of bytes whose pages have changes that are not durable.
    RangeSet unwritten(long first, long end) {
        long firstPage = first / REGION_BYTES;
        long endPage = Math.ceilDiv(end, REGION_BYTES);
        RangeSet ranges = new RangeSet();
        return locked(() -> {
            for (ChecksumChanges changes : List.of(writing, pending)) {
                changes.changedPages(firstPage, endPage)
                        .runs()
                        .forEach(it -> ranges.add(it.first() * REGION_BYTES, it.end() * REGION_BYTES));
            }
            return ranges;
        });
    }

    /// Whether the changes of all quorums exceed a part of their budget.
    static boolean exceedsBudget(int divisor) {
        return PENDING_BYTES.get() > Budgets.CHECKSUM_CACHE / divisor;
    }

    /// Durably writes a batch of changes, and returns false if there were none.
    boolean writeBatch() {
        writer.lock();
        try {
            change(() -> writing = pending.take(cursor, BATCH_PAGES));
            ChecksumChanges batch = locked(() -> writing);
            if (batch.isEmpty()) {
                return false;
            }
            Map<Long, int[]> pages = new TreeMap<>();
            for (long number : batch.pages()) {
                pages.put(number, pageToWrite(number));
                cursor = number + 1;
            }
            copies.write(batch.zeroed, pages);
            change(() -> {
                writing = new ChecksumChanges();
                batches++;
            });
            return true;
        } finally {
            writer.unlock();
        }
    }

    /// Returns a copy of the present version of a page. If no copy has the page, only its changes are known.
    private int[] pageToWrite(long number) {
        int[] cached = new int[PAGE_BLOCKS];
        if (cache.read(cacheKey, number, 0, cached, 0, PAGE_BLOCKS)) {
            return cached;
        }
        // Loading it would displace a page that reads need.
        int[] stored = locked(() -> isZeroed(number)) ? new int[PAGE_BLOCKS] : readAnyCopy(number, true);
        if (stored == null) {
            ledger.checks.uncheck(RangeSet.of(number * REGION_BYTES, (number + 1) * REGION_BYTES));
        }
        int[] page = stored == null ? new int[PAGE_BLOCKS] : stored;
        return locked(() -> {
            applyChanges(number, page);
            return page;
        });
    }

    /// Brings the stale copies a step nearer to the others, and returns whether there may be more to do.
    boolean updateStaleCopies() {
        writer.lock();
        try {
            return copies.updateStale();
        } finally {
            writer.unlock();
        }
    }

    /// Returns the numbers of the pages that are neither in an online copy, nor known to be zero.
    RangeSet lostPages() {
        RangeSet zeroed = locked(() -> {
            RangeSet both = pending.zeroed.within(0, Long.MAX_VALUE);
            both.addAll(writing.zeroed);
            return both;
        });
        return copies.lostPages().without(zeroed);
    }

    /// Begins the pages that no online copy has with zeroes, and leaves their blocks unchecked. No write to them may
    /// be in flight.
    void resetLostPages() {
        writer.lock();
        try {
            for (Run lost : lostPages().runs()) {
                change(() -> {
                    pending.zero(lost.first(), lost.end());
                    cache.remove(cacheKey, lost.first(), lost.end());
                });
                ledger.checks.uncheck(RangeSet.of(lost.first() * REGION_BYTES, lost.end() * REGION_BYTES));
            }
        } finally {
            writer.unlock();
        }
    }

    /// Drops the changes, and erases the online copies with their logs.
    void erase() {
        writer.lock();
        try {
            close();
            var _ = copies.run(copies.online(), 0, area -> area.zero(0, area.size(), WriteFlag.UNMAP));
        } finally {
            writer.unlock();
        }
    }

    /// Frees the memory. Changes that have not been written are lost.
    void close() {
        change(() -> {
            pending.zero(0, Long.MAX_VALUE);
            pending.zeroed.clear();
            cache.remove(cacheKey, 0, Long.MAX_VALUE);
        });
    }
}
