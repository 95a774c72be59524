package dev.lockstep.block.qcow2.table;

import dev.lockstep.block.Budgets;
import dev.lockstep.block.format.CacheShare;
import java.util.LinkedHashSet;
import java.util.SequencedSet;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// The cache of L2 slices. Any thread may look up, begin and remove a slice. Other methods require the
/// lock of [Mappings].
final class SliceCache {
    /// The bytes that a cached slice takes besides its words.
    private static final int SLICE_OVERHEAD = 256;

    private final ConcurrentHashMap<Long, Slice> slices = new ConcurrentHashMap<>();

    /// The loaded slices, in the order of the clock eviction algorithm.
    private final SequencedSet<Slice> clock = new LinkedHashSet<>();

    private final int max;

    /// Null if the user has configured a larger cache than the default, which then has memory of its own.
    private final @Nullable CacheShare share;

    /// @param bytes the capacity; raised if necessary, because a request may need two slices and a commit needs some
    ///     room
    SliceCache(long bytes, int sliceBytes, ReentrantLock lock) {
        max = Math.clamp(bytes / sliceBytes, 8, 1 << 24);
        share = bytes > Budgets.TABLE_CACHE ? null : new CacheShare(sliceBytes + SLICE_OVERHEAD, lock, this::evict);
    }

    /// Whether so many slices are dirty that they should be committed.
    boolean needsCommit(int dirtySlices) {
        return dirtySlices > max / 2 || (share != null && CacheShare.needsCommit(dirtySlices));
    }

    @Nullable
    Slice get(long number) {
        return slices.get(number);
    }

    /// Inserts a slice that is yet to be loaded, unless one is cached.
    ///
    /// @return the cached slice, or null
    @Nullable
    Slice begin(Slice slice) {
        return slices.putIfAbsent(slice.number(), slice);
    }

    boolean remove(Slice slice) {
        return slices.remove(slice.number(), slice);
    }

    void keep(Slice loaded) {
        if (share != null) {
            share.add(loaded.number());
        }
        clock.addLast(loaded);
    }

    private boolean evict(long number) {
        Slice slice = slices.get(number);
        return slice == null || (evict(slice) && clock.remove(slice));
    }

    /// Removes a slice from the map, unless it is needed or was used since the last scan.
    private boolean evict(Slice slice) {
        return !slice.takeUsed() && slice.canGo() && remove(slice);
    }

    /// Evicts the least recently used slices, approximately, until one more fits. Called before the
    /// insertion, so that the new slice is not itself evicted when all others are pinned.
    void evictIfFull() {
        for (int looked = 2 * clock.size(); clock.size() >= max && looked > 0; looked--) {
            Slice oldest = clock.removeFirst();
            if (oldest.takeUsed() || !oldest.canGo()) {
                clock.addLast(oldest);
            } else {
                boolean _ = remove(oldest);
            }
        }
    }

    /// Evicts the slices that were not used since the last scan.
    void dropUnused() {
        clock.removeIf(this::evict);
    }

    void clear() {
        slices.clear();
        clock.clear();
    }
}
