package dev.lockstep.block;

import java.time.Duration;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;

/// Keeps a server's garbage in proportion to its live data. Thread-safe.
///
/// The serial collector grows the old generation up to the heap's limit before it collects it, and that limit follows
/// the host's size so that large jobs fit. This class requests a full collection whenever the heap has grown. The JVM
/// then sizes the heap by the live data, as `server-heap.options` specifies.
public final class GarbageLimit {
    private static final Duration INTERVAL = Duration.ofMillis(250);

    /// A collection is followed by a pause of this many times its duration.
    private static final int PAUSE_FACTOR = 20;

    /// The bytes that the [BufferPool] has allocated since the last collection.
    private static final AtomicLong NEW_BUFFER_BYTES = new AtomicLong();

    private GarbageLimit() {}

    /// Starts the thread if the launcher has asked for it. A program that embeds Lockstep manages its own heap.
    public static void startIfEnabled() {
        if (Boolean.getBoolean("lockstep.limitsGarbage")) {
            Thread.ofPlatform().name("garbage-limit").daemon().start(GarbageLimit::run);
        }
    }

    /// Records a new buffer. It may replace one that a call kept after its time-out, which only a collection frees.
    static void countBuffer(int bytes) {
        NEW_BUFFER_BYTES.addAndGet(bytes);
    }

    private static void run() {
        Runtime runtime = Runtime.getRuntime();
        long heapBytes = runtime.totalMemory();
        while (true) {
            LockSupport.parkNanos(INTERVAL.toNanos());
            if (runtime.totalMemory() > heapBytes || NEW_BUFFER_BYTES.get() > 2 * Budgets.IDLE_BUFFERS) {
                long began = System.nanoTime();
                NEW_BUFFER_BYTES.set(0);
                runtime.gc();
                heapBytes = runtime.totalMemory();
                LockSupport.parkNanos(PAUSE_FACTOR * (System.nanoTime() - began));
            }
        }
    }
}
