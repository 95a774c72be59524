package dev.lockstep.block.qcow2.codec;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Budgets;
import java.nio.ByteBuffer;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// An LRU cache of decompressed clusters, keyed by host offset. Without it, a guest that reads in pages
/// would inflate a 64 KiB cluster 16 times.
///
/// Each cluster is in a slot that is allocated once. A reader pins the slot while it copies from it,
/// and waits if the cluster is still being decompressed. If all slots are pinned, a reader waits for
/// one. This cannot deadlock, because a thread that holds a slot never waits for another.
final class ClusterCache {
    /// The cache size for one image: 256 clusters of the default size, or 8 of the largest.
    static final int BYTES_MAX = Budgets.CLUSTER_CACHE;

    private final int clusterBytes;

    /// Guards: `slots`, `idle`, `made`, and each slot's users and key. `unpinned` signals a free slot.
    private final ReentrantLock lock = new ReentrantLock();

    private final Condition unpinned = lock.newCondition();

    /// The least recently used first.
    private final Map<Long, Slot> slots = new LinkedHashMap<>(16, 0.75f, true);

    private final Deque<Slot> idle = new ArrayDeque<>();
    private int made;

    /// Loads a cluster on a cache miss.
    @FunctionalInterface
    interface Loader {
        /// Fills the buffer.
        void load(ByteBuffer cluster) throws BlockException;
    }

    ClusterCache(int clusterBytes) {
        this.clusterBytes = clusterBytes;
    }

    /// Copies part of a cluster, loading it if necessary.
    ///
    /// @param from the offset in the cluster
    void read(long key, int from, ByteBuffer target, Loader loader) throws BlockException {
        Slot slot = pin(key);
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
        lock.lock();
        try {
            slot = slots.get(key);
            if (slot == null || !slot.full) {
                return false;
            }
            slot.users++;
        } finally {
            lock.unlock();
        }
        target.put(slot.bytes.slice(from, target.remaining()));
        unpin(slot);
        return true;
    }

    /// Invalidates a host offset that is about to be reused. No reader may still use the old cluster.
    void forget(long key) {
        lock.lock();
        try {
            Slot slot = slots.remove(key);
            if (slot != null && slot.users == 0) {
                idle.push(slot);
                unpinned.signal();
            }
        } finally {
            lock.unlock();
        }
    }

    private Slot pin(long key) {
        lock.lock();
        try {
            while (true) {
                Slot found = slots.get(key);
                if (found != null) {
                    found.users++;
                    return found;
                }
                Slot free = free();
                if (free != null) {
                    free.reuse(key);
                    slots.put(key, free);
                    return free;
                }
                unpinned.awaitUninterruptibly();
            }
        } finally {
            lock.unlock();
        }
    }

    private @Nullable Slot free() {
        if (!idle.isEmpty()) {
            return idle.pop();
        }
        if (made < Math.max(1, BYTES_MAX / clusterBytes)) {
            made++;
            return new Slot(ByteBuffer.allocateDirect(clusterBytes));
        }
        for (Slot slot : slots.values()) {
            if (slot.users == 0) {
                slots.remove(slot.key);
                return slot;
            }
        }
        return null;
    }

    /// A slot becomes idle if its cluster failed to load or was invalidated meanwhile.
    private void unpin(Slot slot) {
        lock.lock();
        try {
            if (--slot.users > 0) {
                return;
            }
            if (!slot.full) {
                slots.remove(slot.key, slot);
            }
            if (slots.get(slot.key) != slot) {
                idle.push(slot);
            }
            unpinned.signal();
        } finally {
            lock.unlock();
        }
    }

    private static final class Slot {
        final ByteBuffer bytes;

        /// Guards: filling `bytes`. Held while a cluster is read from the file and decompressed.
        private final ReentrantLock loading = new ReentrantLock();

        volatile boolean full;
        long key;
        int users;

        Slot(ByteBuffer bytes) {
            this.bytes = bytes;
        }

        void reuse(long newKey) {
            key = newKey;
            users = 1;
            full = false;
        }

        /// Returns the cluster. If another thread failed to load it, this one tries again.
        ByteBuffer loaded(Loader loader) throws BlockException {
            if (!full) {
                loading.lock();
                try {
                    if (!full) {
                        loader.load(bytes.clear());
                        full = true;
                    }
                } finally {
                    loading.unlock();
                }
            }
            return bytes;
        }
    }
}
