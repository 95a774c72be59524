package dev.lockstep.block;

import java.util.ArrayList;
import java.util.List;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;

/// Writes to one disk that a [DedicatedThread] executes together with [BlockDevice#writeNow]. Confined to that thread.
///
/// One device of the disk may decline writes that need a sync first, and [#defer] them. They are then repeated, and the
/// first repetition may wait for one sync on behalf of all. That saves a thread and several wake-ups for each write.
public final class WriteBatch {
    private final List<Extent> deferred = new ArrayList<>();
    private boolean isRepeating;

    private WriteBatch() {}

    /// Executes writes on the calling thread, which counts as dedicated meanwhile, and returns those that the disk has
    /// declined.
    ///
    /// @param attempt completes a write, or returns false if the disk declines it
    public static <T> List<T> run(List<T> writes, Predicate<T> attempt) {
        WriteBatch batch = new WriteBatch();
        List<T> declined = new ArrayList<>(writes);
        ScopedValue.where(DedicatedThread.BATCH, batch).run(() -> {
            declined.removeIf(attempt);
            if (!batch.deferred.isEmpty()) {
                batch.isRepeating = true;
                declined.removeIf(attempt);
            }
        });
        return declined;
    }

    /// Returns the batch that the calling thread executes, or null.
    public static @Nullable WriteBatch current() {
        return DedicatedThread.isCurrent() ? DedicatedThread.BATCH.get() : null;
    }

    /// Whether the declined writes are being repeated.
    public boolean isRepeating() {
        return isRepeating;
    }

    /// Requests the repetition of a write to a range of bytes, which the caller then declines.
    public void defer(long offset, long length) {
        deferred.add(Extent.of(offset, length, Extent.Kind.DATA));
    }

    /// Returns and forgets the deferred ranges.
    public List<Extent> takeDeferred() {
        List<Extent> taken = List.copyOf(deferred);
        deferred.clear();
        return taken;
    }
}
