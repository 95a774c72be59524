package dev.lockstep.export;

import dev.lockstep.block.Pool;

/// Decides how long a thread polls for the next request before it sleeps. Waking a thread takes longer than a cached
/// read, so polling pays off while requests follow each other closely. Used by one thread.
///
/// @hidden
public final class Spinner {
    private static final long SPIN_NANOS = Pool.CORES > 1 ? 50_000 : 0;

    /// After a longer pause between two requests, the thread sleeps at once.
    private static final long BUSY_GAP_NANOS = 200_000;

    private boolean idle;
    private boolean busyClient;
    private long idleSinceNanos;

    /// Records that no request was found, and returns whether the caller should look again instead of sleeping.
    public boolean keepsPolling() {
        long now = System.nanoTime();
        if (!idle) {
            idle = true;
            idleSinceNanos = now;
        }
        Thread.onSpinWait();
        return busyClient && now - idleSinceNanos < SPIN_NANOS;
    }

    /// Records that a request was found.
    public void foundWork() {
        if (idle) {
            idle = false;
            busyClient = System.nanoTime() - idleSinceNanos < BUSY_GAP_NANOS;
        }
    }
}
