package dev.lockstep.block.overlay;

import static dev.lockstep.block.overlay.LogFile.BLOCK_BYTES;

import dev.lockstep.block.overlay.BlockIndex.Entry;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// The blocks that a [BeforeImageLog] holds. Keeps its index, its queued records and its share of the budget
/// consistent. Thread-safe.
final class SavedBlocks {
    /// The index takes at most 32 bytes an entry, and may take a third of the heap.
    static final long ENTRIES_MAX = Runtime.getRuntime().maxMemory() / 3 / 32;

    /// Guards `index` and `chargedBytes`. Never held across I/O.
    private final ReentrantLock lock = new ReentrantLock();

    private final BlockIndex index;
    private final @Nullable LogRecords records;
    private final ByteBudget budget;
    private long chargedBytes;

    /// Charges the budget for the entries of `index`.
    ///
    /// @param records null if the log is volatile
    SavedBlocks(BlockIndex index, @Nullable LogRecords records, ByteBudget budget) {
        this.index = index;
        this.records = records;
        this.budget = budget;
        chargedBytes = index.entries() * BLOCK_BYTES;
        budget.charge(chargedBytes);
    }

    boolean isFull() {
        lock.lock();
        try {
            return index.entries() >= ENTRIES_MAX;
        } finally {
            lock.unlock();
        }
    }

    /// Adds entries, for which `bytes` have been reserved in the budget.
    void add(List<Entry> entries, long bytes) {
        lock.lock();
        try {
            for (Entry entry : entries) {
                index.add(entry);
                if (records != null) {
                    records.saved(entry);
                }
            }
            chargedBytes += bytes;
        } finally {
            lock.unlock();
        }
    }

    @Nullable
    Entry next(long block) {
        lock.lock();
        try {
            return index.next(block);
        } finally {
            lock.unlock();
        }
    }

    /// Returns the first block in `[first, end)` that is not saved, or `end`.
    long nextMissing(long first, long end) {
        lock.lock();
        try {
            long at = first;
            while (at < end) {
                Entry entry = index.next(at);
                if (entry == null || entry.block() > at) {
                    return at;
                }
                at = entry.end();
            }
            return end;
        } finally {
            lock.unlock();
        }
    }

    /// Returns the first block in `[first, end)` that is saved, or `end`.
    long nextSaved(long first, long end) {
        Entry entry = next(first);
        return entry == null ? end : Math.clamp(entry.block(), first, end);
    }

    /// Returns `first` and the entries that follow it in both disk and file, at most `most`.
    List<Entry> consecutive(Entry first, int most) {
        lock.lock();
        try {
            List<Entry> run = new ArrayList<>(List.of(first));
            while (run.size() < most) {
                Entry last = run.getLast();
                Entry entry = index.next(last.end());
                if (entry == null || entry.isZero() || entry.block() != last.end() || entry.slot() != last.slot() + 1) {
                    break;
                }
                run.add(entry);
            }
            return run;
        } finally {
            lock.unlock();
        }
    }

    /// Forgets the blocks in `[first, end)` and returns their bytes to the budget.
    void drop(long first, long end) {
        lock.lock();
        try {
            boolean wasSaved = first < end && index.remove(first, end);
            if (records != null) {
                records.dropped(first, end, wasSaved);
            }
            long released = Math.max(0, chargedBytes - heldBytes());
            chargedBytes -= released;
            budget.release(released);
        } finally {
            lock.unlock();
        }
    }

    long heldBytes() {
        lock.lock();
        try {
            return index.blocks() * BLOCK_BYTES;
        } finally {
            lock.unlock();
        }
    }

    long usedBytes() {
        lock.lock();
        try {
            return chargedBytes;
        } finally {
            lock.unlock();
        }
    }
}
