package dev.lockstep.block;

import dev.lockstep.block.BlockException.Kind;
import java.util.concurrent.locks.ReentrantLock;

/// Refuses work that would fill the heap, where an [OutOfMemoryError] could hit any thread. Thread-safe.
public final class HeapSpace {
    /// So many objects of a kind are always admitted, so that a full cache cannot stop a failover or a repair.
    private static final int ALWAYS_ADMITTED = 128;

    /// A table up to this size is always read, such as an L2 slice or the L1 table of 16 TiB.
    private static final int TABLE_BYTES_ADMITTED = 256 << 10;

    private static final long HEAP = Runtime.getRuntime().maxMemory();

    /// What must stay free for requests, and as much again each for caches and for monitor commands.
    private static final long RESERVE = Math.min(HEAP / 8, 64 << 20);

    /// A collection that ends in a refusal is not repeated for this many times its duration.
    private static final int PAUSE_FACTOR = 10;

    /// Guards: `liveBytes` and `pauseEndNanos`. Held during a collection, so that waiting callers share its result.
    private static final ReentrantLock LOCK = new ReentrantLock();

    /// The heap's use after the last collection that ended in a refusal.
    private static long liveBytes;

    /// The [System#nanoTime] until which `liveBytes` counts as current.
    private static long pauseEndNanos = System.nanoTime();

    private HeapSpace() {}

    /// Fails unless there is space for one more lasting object, such as a node.
    ///
    /// @param count how many of its kind there are
    /// @param what the object, for the message
    public static void admit(int count, String what) throws BlockException {
        if (count >= ALWAYS_ADMITTED) {
            require(2 * RESERVE, what, "Close or remove others");
        }
    }

    /// Fails unless a table of an image can be read and decoded, which takes twice its size.
    public static void requireForTable(long bytes, String table, String image) throws BlockException {
        if (bytes > TABLE_BYTES_ADMITTED) {
            require(2 * bytes, "the %s of %s".formatted(table, image), "Close other images");
        }
    }

    /// Fails unless `bytes` can be allocated. It collects garbage first if the heap seems too full.
    ///
    /// @param remedy an alternative to more memory, for the message
    public static void require(long bytes, String what, String remedy) throws BlockException {
        if (!fits(usedBytes(), bytes) && !fitsAfterCollection(bytes)) {
            throw new BlockException(
                    Kind.NO_MEMORY,
                    "the Java heap of %d MiB has no space for %s. %s, or raise it with LOCKSTEP_JAVA_OPTS=-Xmx..."
                            .formatted(HEAP >> 20, what, remedy));
        }
    }

    /// Collects garbage, unless a recent collection has shown that the live data leaves no space for `bytes`.
    private static boolean fitsAfterCollection(long bytes) {
        LOCK.lock();
        try {
            if (fits(usedBytes(), bytes)) {
                return true;
            }
            long began = System.nanoTime();
            if (began - pauseEndNanos < 0 && !fits(liveBytes, bytes)) {
                return false;
            }
            System.gc();
            long used = usedBytes();
            if (fits(used, bytes)) {
                return true;
            }
            long ended = System.nanoTime();
            liveBytes = used;
            pauseEndNanos = ended + PAUSE_FACTOR * (ended - began);
            return false;
        } finally {
            LOCK.unlock();
        }
    }

    private static boolean fits(long usedBytes, long bytes) {
        return usedBytes + bytes <= HEAP - RESERVE;
    }

    private static long usedBytes() {
        Runtime runtime = Runtime.getRuntime();
        return runtime.totalMemory() - runtime.freeMemory();
    }
}
