package dev.lockstep.block.format;

import dev.lockstep.block.Budgets;
import java.lang.ref.WeakReference;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.LongPredicate;

/// The part that one cache of an image's tables has in [Budgets#ALL_TABLE_CACHES]. Thread-safe.
///
/// One clock passes over the entries of all caches. It never waits for a cache's lock, so a hung image delays no other.
/// An entry that its cache has dropped, or whose image is closed, counts until the clock reaches it.
public final class CacheShare {
    /// Bounds the work of one [#add] while most entries are dirty or in use.
    private static final int VISITS_MAX = 64;

    /// The next entry to visit comes first. Its monitor guards it, and changes of `usedBytes`.
    private static final Deque<Entry> CLOCK = new ArrayDeque<>();

    private static volatile long usedBytes;

    private final WeakReference<CacheShare> self = new WeakReference<>(this);
    private final int entryBytes;
    private final ReentrantLock lock;
    private final LongPredicate eviction;

    private record Entry(WeakReference<CacheShare> share, long key, int bytes) {}

    /// Creates the share of an empty cache.
    ///
    /// @param eviction evicts the entry with a key unless it is needed, and returns whether it is gone. Any thread
    ///     may call it, with `lock`
    public CacheShare(int entryBytes, ReentrantLock lock, LongPredicate eviction) {
        this.entryBytes = entryBytes;
        this.lock = lock;
        this.eviction = eviction;
    }

    /// Counts an entry that is about to be cached, and evicts others of any cache, including this one.
    public void add(long key) {
        synchronized (CLOCK) {
            long bytes = usedBytes + entryBytes;
            for (int left = Math.min(VISITS_MAX, CLOCK.size()); left > 0 && bytes > Budgets.ALL_TABLE_CACHES; left--) {
                Entry oldest = CLOCK.removeFirst();
                CacheShare owner = oldest.share().get();
                if (owner == null || evictFrom(owner, oldest.key())) {
                    bytes -= oldest.bytes();
                } else {
                    CLOCK.addLast(oldest);
                }
            }
            CLOCK.addLast(new Entry(self, key, entryBytes));
            usedBytes = bytes;
        }
    }

    /// Whether a cache with this many dirty entries should commit, because dirty entries have filled the budget.
    public static boolean needsCommit(int dirtyEntries) {
        return dirtyEntries > 8 && usedBytes > Budgets.ALL_TABLE_CACHES / 8 * 9;
    }

    private boolean evictFrom(CacheShare owner, long key) {
        // If one image is stored in another, this thread may be in the middle of changing the owner's entry.
        boolean isMidChange = owner != this && owner.lock.isHeldByCurrentThread();
        if (isMidChange || !owner.lock.tryLock()) {
            return false;
        }
        try {
            return owner.eviction.test(key);
        } finally {
            owner.lock.unlock();
        }
    }
}
