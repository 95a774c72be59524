package dev.lockstep.block.qcow2.table;

import java.util.ArrayDeque;
import java.util.concurrent.ConcurrentHashMap;
import org.jspecify.annotations.Nullable;

/// The cache of L2 slices. Any thread may look up, begin and remove a slice. Other methods require the
/// lock of [Mappings].
final class SliceCache {
    private final ConcurrentHashMap<Long, Slice> slices = new ConcurrentHashMap<>();

    /// The loaded slices, in the order of the clock eviction algorithm.
    private final ArrayDeque<Slice> clock = new ArrayDeque<>();

    private final int max;

    /// @param wanted the capacity in slices; raised if necessary, because a request may need two slices
    ///     and a commit needs some room
    SliceCache(long wanted) {
        max = Math.clamp(wanted, 8, 1 << 24);
    }

    int max() {
        return max;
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
        clock.addLast(loaded);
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
        clock.removeIf(slice -> !slice.takeUsed() && slice.canGo() && remove(slice));
    }

    void clear() {
        slices.clear();
        clock.clear();
    }
}
