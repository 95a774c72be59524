package dev.lockstep.block.graph;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.bitmap.BitmapFile;
import dev.lockstep.block.bitmap.DirtyBitmaps;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/// Tracks the writes to a node: the highest offset, the write threshold, and the dirty bitmaps of a format that has
/// none of its own. Failed writes count too. Thread-safe.
public final class WriteMark {
    private static final long NONE = Long.MAX_VALUE;

    private final AtomicLong highest = new AtomicLong();
    private final AtomicLong threshold = new AtomicLong(NONE);
    private volatile Listener listener = (_, _) -> {};
    private final AtomicReference<@Nullable DirtyBitmaps> bitmaps = new AtomicReference<>();
    private volatile @Nullable BitmapFile kept;
    private final AtomicReference<@Nullable BlockException> loss = new AtomicReference<>();

    /// By the edge whose user has a cache.
    private final Map<Gate, Watcher> watchers = new ConcurrentHashMap<>();

    /// Keeps a cache of the node's data valid.
    public interface Watcher {
        /// Called on the writing thread, after a change and before its acknowledgement. It may block only briefly.
        void changed(long offset, long length);

        /// Called when the watching edge has another size, in bytes, whatever has changed it.
        void resized(long before, long after);
    }

    /// Receives the first write beyond a threshold.
    @FunctionalInterface
    public interface Listener {
        /// Called on the writing thread, after the threshold has been cleared. Must not block.
        ///
        /// @param end the end offset of the write
        void exceeded(long threshold, long end);
    }

    /// The highest end offset of any write.
    public long highest() {
        return highest.get();
    }

    /// The threshold, or 0 if there is none.
    public long threshold() {
        long set = threshold.get();
        return set == NONE ? 0 : set;
    }

    /// Sets the write threshold, replacing any previous one.
    ///
    /// @param bytes the offset; 0 for none
    public void setThreshold(long bytes, Listener callback) {
        threshold.set(NONE);
        listener = callback;
        threshold.set(bytes == 0 ? NONE : bytes);
    }

    /// Makes the next flush through an edge fail, because earlier writes of the node's users may be lost.
    public void failNextFlush(BlockException cause) {
        loss.set(cause);
    }

    boolean hasLoss() {
        return loss.get() != null;
    }

    /// Throws the cause of [#failNextFlush], once.
    void reportLoss() throws BlockException {
        BlockException cause = hasLoss() ? loss.getAndSet(null) : null;
        if (cause != null) {
            throw cause.again();
        }
    }

    /// The bitmaps that these writes mark.
    ///
    /// @param disk the device that they describe
    DirtyBitmaps bitmaps(BlockDevice disk) {
        DirtyBitmaps found = bitmaps.get();
        if (found != null) {
            return found;
        }
        DirtyBitmaps none = new DirtyBitmaps(disk.description(), disk.size());
        DirtyBitmaps first = bitmaps.compareAndExchange(null, none);
        return first == null ? none : first;
    }

    /// Whether a bitmap is enabled.
    boolean isRecording() {
        DirtyBitmaps marked = bitmaps.get();
        return marked != null && marked.isRecording();
    }

    /// Adopts the bitmaps of a side file, and stores persistent bitmaps there.
    void keep(BitmapFile file) {
        kept = file;
        bitmaps.set(file.live());
    }

    /// Calls [BitmapFile#disown] on the side file, if there is one.
    void disownFile() {
        BitmapFile file = kept;
        if (file != null) {
            file.disown();
        }
    }

    /// Stores the side file, if there is one. No write may be in flight.
    void store() throws BlockException {
        BitmapFile file = kept;
        if (file != null) {
            file.store();
        }
    }

    /// Marks the range that a request is about to change.
    void changes(long offset, long length) throws BlockException {
        DirtyBitmaps marked = bitmaps.get();
        if (marked != null) {
            marked.beforeWrite();
            marked.mark(offset, length);
        }
    }

    /// Marks a range if that is possible without blocking, and returns whether it was.
    boolean changesNow(long offset, long length) {
        DirtyBitmaps marked = bitmaps.get();
        boolean ready = marked == null || marked.isReady();
        if (marked != null && ready) {
            marked.mark(offset, length);
        }
        return ready;
    }

    /// Resizes the bitmaps to the disk's current size.
    void resized(long bytes) {
        DirtyBitmaps marked = bitmaps.get();
        if (marked != null) {
            marked.resize(bytes);
        }
    }

    /// Sets or removes an edge's watcher, and returns the previous one.
    @Nullable
    Watcher watch(Gate edge, @Nullable Watcher watcher) {
        return watcher == null ? watchers.remove(edge) : watchers.put(edge, watcher);
    }

    /// Reports a completed change to the watchers of the other edges.
    void changed(Gate writer, long offset, long length) {
        if (length > 0 && !watchers.isEmpty()) {
            watchers.forEach((edge, watcher) -> {
                if (!edge.equals(writer)) {
                    watcher.changed(offset, length);
                }
            });
        }
    }

    void edgeResized(Gate edge, long before, long after) {
        Watcher watcher = watchers.get(edge);
        if (watcher != null && before != after) {
            watcher.resized(before, after);
        }
    }

    void wrote(long end) {
        if (end > highest.get()) {
            long _ = highest.accumulateAndGet(end, Math::max);
        }
        long limit = threshold.get();
        if (end > limit && threshold.compareAndSet(limit, NONE)) {
            listener.exceeded(limit, end);
        }
    }
}
