package dev.lockstep.block.journal;

import java.util.Arrays;
import java.util.Map;
import java.util.concurrent.ConcurrentSkipListMap;
import org.jspecify.annotations.Nullable;

/// A sorted set of disjoint runs that takes about 25 bytes for each. One thread adds, and any thread may read.
final class RunIndex {
    /// The key, position and count of a run.
    private static final int FIELDS = 3;

    private static final int CHUNK_RUNS_MAX = 32;

    /// Immutable arrays of runs, by the lowest key that each may hold.
    private final ConcurrentSkipListMap<Long, long[]> chunks =
            new ConcurrentSkipListMap<>(Map.of(Long.MIN_VALUE, new long[0]));

    private volatile int size;

    int size() {
        return size;
    }

    /// Returns the first run that ends after a key, or null if there is none.
    @Nullable
    SavedRun next(long key) {
        for (var entry = chunks.floorEntry(key); entry != null; entry = chunks.higherEntry(entry.getKey())) {
            long[] chunk = entry.getValue();
            int at = search(chunk, key);
            if (at < chunk.length) {
                return new SavedRun(chunk[at], (int) chunk[at + 2], chunk[at + 1]);
            }
        }
        return null;
    }

    private static int search(long[] chunk, long key) {
        int at = 0;
        while (at < chunk.length && chunk[at] + chunk[at + 2] <= key) {
            at += FIELDS;
        }
        return at;
    }

    /// Adds a run, unless it overlaps one that is present.
    @SuppressWarnings("NonAtomicVolatileUpdate") // One thread adds.
    void add(SavedRun run) {
        SavedRun following = next(run.key());
        if (following != null && following.key() < run.end()) {
            return;
        }
        var entry = chunks.floorEntry(run.key());
        long[] old = entry.getValue();
        int at = search(old, run.key());
        long[] chunk = Arrays.copyOf(old, old.length + FIELDS);
        System.arraycopy(old, at, chunk, at + FIELDS, old.length - at);
        chunk[at] = run.key();
        chunk[at + 1] = run.position();
        chunk[at + 2] = run.count();
        if (chunk.length > CHUNK_RUNS_MAX * FIELDS) {
            // The upper half comes first, so that a reader never misses it.
            int half = CHUNK_RUNS_MAX / 2 * FIELDS;
            chunks.put(chunk[half], Arrays.copyOfRange(chunk, half, chunk.length));
            chunk = Arrays.copyOf(chunk, half);
        }
        chunks.put(entry.getKey(), chunk);
        size++;
    }
}
