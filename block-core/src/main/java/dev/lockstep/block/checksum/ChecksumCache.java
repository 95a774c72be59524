package dev.lockstep.block.checksum;

import static dev.lockstep.block.checksum.ChecksumFile.PAGE_BLOCKS;

import dev.lockstep.block.Budgets;
import dev.lockstep.block.Pool;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReferenceArray;
import org.jspecify.annotations.Nullable;

/// Bounds the memory of any number of [ChecksumFile]s and quorums. Thread-safe.
///
/// It keeps recently used pages in a direct-mapped table, and counts the pages that the files have yet to write. Each
/// file writes only its own pages, so a hung drive delays no other file.
///
/// Pages are copied in and out, and their arrays are reused. Scattered requests replace a page each, which would
/// otherwise live just long enough to become garbage in the old generation.
public final class ChecksumCache {
    private static final int SHARED_PAGES = Integer.highestOneBit((int) (Budgets.CHECKSUM_CACHE >> 12));

    /// The cache of all replicas in this process: recent pages, of which 1 MiB covers 1 GiB, and as many unwritten
    /// ones.
    public static final ChecksumCache SHARED = new ChecksumCache(SHARED_PAGES);

    /// The arrays of the unwritten pages of all caches.
    private static final Pool<int[]> DIRTY_ARRAYS = new Pool<>(SHARED_PAGES, () -> new int[PAGE_BLOCKS], _ -> {});

    /// Keeps the first pages of different files apart in the table.
    private static final long FILE_STRIDE = 0x9e37_79b1L;

    private static final long NO_FILE = 0;

    /// A place in the table. Its monitor guards its fields, and is held only for a copy.
    private static final class Slot {
        final int[] checksums = new int[PAGE_BLOCKS];
        long file = NO_FILE;
        long number;
    }

    private final AtomicReferenceArray<@Nullable Slot> recent;
    private final int dirtyPagesMax;
    private final AtomicInteger dirtyPages = new AtomicInteger();
    private final AtomicLong files = new AtomicLong(NO_FILE);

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

    private int position(long file, long number) {
        return Math.floorMod(file * FILE_STRIDE + number, recent.length());
    }

    /// Copies checksums from an index of a page on, and returns false if the page is not cached.
    public boolean read(long file, long number, int index, int[] target, int at, int count) {
        Slot slot = recent.length() == 0 ? null : recent.get(position(file, number));
        if (slot == null) {
            return false;
        }
        synchronized (slot) {
            boolean isCached = slot.file == file && slot.number == number;
            System.arraycopy(slot.checksums, index, target, at, isCached ? count : 0);
            return isCached;
        }
    }

    /// Changes checksums from an index of a page on, if the page is cached.
    public void update(long file, long number, int index, int[] source, int at, int count) {
        Slot slot = recent.length() == 0 ? null : recent.get(position(file, number));
        if (slot == null) {
            return;
        }
        synchronized (slot) {
            if (slot.file == file && slot.number == number) {
                System.arraycopy(source, at, slot.checksums, index, count);
            }
        }
    }

    /// Keeps a copy of a page in the place of some other.
    public void put(long file, long number, int[] checksums) {
        Slot slot = recent.length() == 0
                ? null
                : recent.updateAndGet(position(file, number), it -> it == null ? new Slot() : it);
        if (slot == null) {
            return;
        }
        synchronized (slot) {
            slot.file = file;
            slot.number = number;
            System.arraycopy(checksums, 0, slot.checksums, 0, PAGE_BLOCKS);
        }
    }

    /// Forgets a file's pages from `first` to before `end`.
    public void remove(long file, long first, long end) {
        for (long number = first; number < Math.min(end, first + recent.length()); number++) {
            Slot slot = recent.get(position(file, number));
            if (slot == null) {
                continue;
            }
            synchronized (slot) {
                if (slot.file == file && first <= slot.number && slot.number < end) {
                    slot.file = NO_FILE;
                }
            }
        }
    }

    /// Returns a copy of a page, which counts as unwritten until it is passed to [#releaseDirty].
    int[] takeDirty(int[] checksums) {
        dirtyPages.incrementAndGet();
        int[] page = DIRTY_ARRAYS.take();
        System.arraycopy(checksums, 0, page, 0, PAGE_BLOCKS);
        return page;
    }

    void releaseDirty(int[] page) {
        dirtyPages.decrementAndGet();
        DIRTY_ARRAYS.giveBack(page);
    }

    /// Whether a file must write one of its pages before it changes another.
    boolean isFull() {
        return dirtyPages.get() >= dirtyPagesMax;
    }
}
