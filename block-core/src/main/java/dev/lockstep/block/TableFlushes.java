package dev.lockstep.block;

import java.util.concurrent.atomic.AtomicInteger;

/// Counts this process's running flushes of images that keep changed tables in memory. Thread-safe.
///
/// The writes to a raw image reach slow storage even after the process has ended. Tables do not, and the data that they
/// map is lost with them, so a [Shutdown] waits for these flushes.
public final class TableFlushes {
    private static final AtomicInteger RUNNING = new AtomicInteger();

    private TableFlushes() {}

    /// Runs such a flush.
    public static void run(IoAction<BlockException> flush) throws BlockException {
        RUNNING.incrementAndGet();
        try {
            flush.run();
        } finally {
            RUNNING.decrementAndGet();
        }
    }

    static boolean areRunning() {
        return RUNNING.get() > 0;
    }
}
