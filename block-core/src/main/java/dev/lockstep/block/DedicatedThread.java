package dev.lockstep.block;

import java.nio.ByteBuffer;
import org.jspecify.annotations.Nullable;

/// Marks a platform thread that works for one disk only, so that a wait for that disk delays no other.
///
/// On such a thread, [BlockDevice#writeNow] may wait for the page cache. It still declines a write that needs a
/// read or a sync first, because such writes are faster in parallel, except in a [WriteBatch].
public final class DedicatedThread {
    /// Bound on a dedicated thread, to the batch that it executes or to null.
    static final ScopedValue<@Nullable WriteBatch> BATCH = ScopedValue.newInstance();

    /// The most that a file accepts in one [BlockDevice#writeNow].
    private static final int PIECE_BYTES = 256 << 10;

    private DedicatedThread() {}

    /// Runs a task on the calling thread, which counts as dedicated meanwhile.
    public static void run(Runnable task) {
        ScopedValue.where(BATCH, null).run(task);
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

    /// Whether the calling thread is dedicated to one disk.
    public static boolean isCurrent() {
        return BATCH.isBound();
    }
}
