package dev.lockstep.block;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;

/// Writes that a platform thread executes for one disk only, so that a wait for that disk delays no other. Confined to
/// that thread.
///
/// In a batch, [BlockDevice#writeNow] may wait for the page cache. It still declines a write that needs a read or a
/// sync first, because such writes are faster in parallel. One device of the disk may also [#defer] them. They are then
/// repeated, and the first repetition may wait for one sync on behalf of all, which saves a thread for each.
public final class WriteBatch {
    private static final ScopedValue<WriteBatch> CURRENT = ScopedValue.newInstance();

    /// The most that a file accepts in one [BlockDevice#writeNow].
    private static final int PIECE_BYTES = 256 << 10;

    private final List<Extent> deferred = new ArrayList<>();
    private boolean isRepeating;

    private WriteBatch() {}

    /// Runs a task on the calling thread as a batch that repeats no write.
    public static void run(Runnable task) {
        ScopedValue.where(CURRENT, new WriteBatch()).run(task);
    }

    /// Executes writes on the calling thread, and returns those that the disk has declined.
    ///
    /// @param attempt completes a write, or returns false if the disk declines it
    public static <T> List<T> run(List<T> writes, Predicate<T> attempt) {
        WriteBatch batch = new WriteBatch();
        List<T> declined = new ArrayList<>(writes);
        ScopedValue.where(CURRENT, batch).run(() -> {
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
        return CURRENT.isBound() ? CURRENT.get() : null;
    }

    /// Whether the calling thread executes a batch.
    public static boolean isCurrent() {
        return CURRENT.isBound();
    }

    /// Writes a buffer of any length with [BlockDevice#writeNow], without moving its position.
    ///
    /// @return false if the disk has declined a part of it
    public static boolean writeCached(BlockDevice disk, long offset, ByteBuffer source) throws BlockException {
        for (int done = 0, step; done < source.remaining(); done += step) {
            step = Math.min(PIECE_BYTES, source.remaining() - done);
            if (!disk.writeNow(offset + done, source.slice(source.position() + done, step))) {
                return false;
            }
        }
        return true;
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
