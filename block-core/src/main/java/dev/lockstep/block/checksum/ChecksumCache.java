package dev.lockstep.block.checksum;

import dev.lockstep.block.Budgets;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReferenceArray;
import org.jspecify.annotations.Nullable;

/// Bounds the memory of any number of [ChecksumFile]s and quorums. Thread-safe.
///
/// It keeps recently used pages in a direct-mapped table, and counts the pages that the files have yet to write. Each
/// file writes only its own pages, so a hung drive delays no other file.
public final class ChecksumCache {
    /// The cache of all replicas in this process: recent pages, of which 1 MiB covers 1 GiB, and as many unwritten
    /// ones.
    public static final ChecksumCache SHARED =
            new ChecksumCache(Integer.highestOneBit((int) (Budgets.CHECKSUM_CACHE >> 12)));

    /// Keeps the first pages of different files apart in the table.
    private static final long FILE_STRIDE = 0x9e37_79b1L;

    @SuppressWarnings("ArrayRecordComponent")
    private record Page(long file, long number, int[] checksums) {}

    private final AtomicReferenceArray<@Nullable Page> recent;
    private final int dirtyPagesMax;
    private final AtomicInteger dirtyPages = new AtomicInteger();
    private final AtomicLong files = new AtomicLong();

    /// Creates a cache for a number of recent pages of 4 KiB, and as many unwritten ones.
    public ChecksumCache(int pages) {
        this(pages, pages);
    }

    /// Creates a cache with separate limits. Without recent pages, every check reads the file.
    public ChecksumCache(int recentPages, int dirtyPagesMax) {
        this.recent = new AtomicReferenceArray<>(recentPages);
        this.dirtyPagesMax = dirtyPagesMax;
    }

    /// Returns a new key for the pages of one file.
    public long newFile() {
        return files.incrementAndGet();
    }

    private int slot(long file, long number) {
        return Math.floorMod(file * FILE_STRIDE + number, recent.length());
    }

    /// Returns a recent page, or null.
    public int @Nullable [] get(long file, long number) {
        Page page = recent.length() == 0 ? null : recent.get(slot(file, number));
        return page != null && page.file == file && page.number == number ? page.checksums : null;
    }

    /// Keeps a page in the place of some other.
    public void put(long file, long number, int[] checksums) {
        if (recent.length() > 0) {
            recent.set(slot(file, number), new Page(file, number, checksums));
        }
    }

    /// Forgets a file's pages from `first` to before `end`.
    public void remove(long file, long first, long end) {
        for (long number = first; number < Math.min(end, first + recent.length()); number++) {
            Page page = recent.get(slot(file, number));
            if (page != null && page.file == file && first <= page.number && page.number < end) {
                recent.compareAndSet(slot(file, number), page, null);
            }
        }
    }

    void countDirty(int change) {
        dirtyPages.addAndGet(change);
    }

    /// Whether a file must write one of its pages before it changes another.
    boolean isFull() {
        return dirtyPages.get() >= dirtyPagesMax;
    }
}
