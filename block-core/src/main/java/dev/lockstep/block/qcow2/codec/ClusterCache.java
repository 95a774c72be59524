package dev.lockstep.block.qcow2.codec;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Budgets;
import dev.lockstep.block.BufferPool;
import java.nio.ByteBuffer;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// One image's view of the process's LRU cache of decompressed clusters, keyed by host offset. Without it, a guest that
/// reads in pages would inflate a 64 KiB cluster 16 times.
///
/// A reader pins a cluster's slot while it loads it or copies from it. If all slots are pinned, a reader waits only
/// while its own image has one of them, and otherwise exceeds the budget by one slot. So a hung image delays no other,
/// and an image that is stored in another cannot deadlock.
final class ClusterCache {
    static final int BYTES_MAX = Budgets.CLUSTER_CACHE;

    /// What the smallest buffer of the pool takes, with its alignment.
    private static final int SLOT_BYTES_MIN = 8192;

    /// Guards: `SLOTS`, `usedBytes`, each image's `pins` and each slot's `users`.
    private static final ReentrantLock LOCK = new ReentrantLock();

    /// The least recently used first.
    private static final Map<Key, Slot> SLOTS = new LinkedHashMap<>(16, 0.75f, true);

    /// The size of `SLOTS`, and of the invalidated slots that are still pinned.
    private static long usedBytes;

    private final int clusterBytes;
    private final int slotBytes;
    private final Condition unpinned = LOCK.newCondition();

    /// The sum of the users of this image's slots.
    private int pins;

    private record Key(ClusterCache image, long offset) {}

    /// Loads a cluster on a cache miss.
    @FunctionalInterface
    interface Loader {
        /// Fills the buffer.
        void load(ByteBuffer cluster) throws BlockException;
    }

    ClusterCache(int clusterBytes) {
        this.clusterBytes = clusterBytes;
        slotBytes = Math.max(clusterBytes, SLOT_BYTES_MIN);
    }

    /// Copies part of a cluster, loading it if necessary.
    ///
    /// @param from the offset in the cluster
    void read(long key, int from, ByteBuffer target, Loader loader) throws BlockException {
        Slot slot = pin(new Key(this, key));
        try {
            ByteBuffer cluster = slot.loaded(loader);
            target.put(cluster.slice(from, target.remaining()));
        } finally {
            unpin(slot);
        }
    }

    /// Copies part of a cluster if it is cached.
    boolean readIfPresent(long key, int from, ByteBuffer target) {
        Slot slot;
        ByteBuffer cluster;
        LOCK.lock();
        try {
            slot = SLOTS.get(new Key(this, key));
            cluster = slot == null ? null : slot.contents;
            if (slot == null || cluster == null) {
                return false;
            }
            slot.addUsers(1);
        } finally {
            LOCK.unlock();
        }
        target.put(cluster.slice(from, target.remaining()));
        unpin(slot);
        return true;
    }

    /// Invalidates a host offset that is about to be reused. No reader may still use the old cluster.
    void forget(long key) {
        LOCK.lock();
        try {
            Slot slot = SLOTS.remove(new Key(this, key));
            if (slot != null && slot.users == 0) {
                slot.free();
            }
        } finally {
            LOCK.unlock();
        }
    }

    private Slot pin(Key key) {
        LOCK.lock();
        try {
            while (!SLOTS.containsKey(key) && !evictForSlot() && pins > 0) {
                unpinned.awaitUninterruptibly();
            }
            Slot slot = SLOTS.computeIfAbsent(key, Slot::new);
            slot.addUsers(1);
            return slot;
        } finally {
            LOCK.unlock();
        }
    }

    /// Evicts slots until one of this image fits, and returns whether it does.
    private boolean evictForSlot() {
        for (Iterator<Slot> oldest = SLOTS.values().iterator(); !fitsSlot() && oldest.hasNext(); ) {
            Slot slot = oldest.next();
            if (slot.users == 0) {
                oldest.remove();
                slot.free();
            }
        }
        return fitsSlot();
    }

    private boolean fitsSlot() {
        return usedBytes + slotBytes <= BYTES_MAX;
    }

    /// A slot is freed if its cluster failed to load or was invalidated meanwhile.
    private void unpin(Slot slot) {
        LOCK.lock();
        try {
            slot.addUsers(-1);
            if (slot.users == 0) {
                if (slot.contents == null) {
                    SLOTS.remove(slot.key, slot);
                }
                if (SLOTS.get(slot.key) != slot) {
                    slot.free();
                }
                unpinned.signalAll();
            }
        } finally {
            LOCK.unlock();
        }
    }

    private final class Slot {
        final Key key;

        /// Guards: setting `contents`. Held while a cluster is read from the file and decompressed.
        private final ReentrantLock loading = new ReentrantLock();

        /// Null until the cluster is loaded.
        volatile @Nullable ByteBuffer contents;

        int users;

        Slot(Key key) {
            this.key = key;
            usedBytes += slotBytes;
        }

        void addUsers(int count) {
            users += count;
            pins += count;
        }

        void free() {
            usedBytes -= slotBytes;
            Optional.ofNullable(contents).ifPresent(BufferPool.SHARED::release);
        }

        /// Returns the cluster. If another thread failed to load it, this one tries again.
        ByteBuffer loaded(Loader loader) throws BlockException {
            loading.lock();
            try {
                ByteBuffer cluster = contents;
                if (cluster == null) {
                    cluster = BufferPool.SHARED.take(clusterBytes);
                    try {
                        loader.load(cluster.slice());
                    } catch (BlockException | RuntimeException e) {
                        BufferPool.SHARED.release(cluster);
                        throw e;
                    }
                    contents = cluster;
                }
                return cluster;
            } finally {
                loading.unlock();
            }
        }
    }
}
