package dev.lockstep.colo.replication;

import dev.lockstep.runtime.Notifier;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;

/// Slows a guest's writes until its disks have little left to flush, so that a following drain is short.
///
/// A guest at full speed dirties pages about as fast as a flush writes them back, so repeated flushes alone do not
/// converge. The throttle delays the completion of each write. Thread-safe.
public final class WriteThrottle {
    /// A flush that takes less leaves nothing worth another round.
    private static final long QUICK_NANOS = TimeUnit.MILLISECONDS.toNanos(8);

    private static final long FIRST_DELAY_NANOS = TimeUnit.MILLISECONDS.toNanos(4);
    private static final long DELAY_NANOS_MAX = TimeUnit.MILLISECONDS.toNanos(32);

    /// Ends the rounds on a disk that never flushes quickly.
    private static final int ROUNDS_MAX = 8;

    private final Notifier lifted = new Notifier();
    private volatile long delayNanos;

    /// Flushes until a flush is quick, and doubles the delay after each slow one. The delay lasts until [#lift].
    ///
    /// @param flush returns whether it succeeded; a failure ends the rounds
    public void converge(BooleanSupplier flush) {
        for (int round = 0; round < ROUNDS_MAX; round++) {
            long begin = System.nanoTime();
            if (!flush.getAsBoolean() || System.nanoTime() - begin < QUICK_NANOS) {
                return;
            }
            delayNanos = Math.min(FIRST_DELAY_NANOS << round, DELAY_NANOS_MAX);
        }
    }

    /// Whether writes are delayed.
    boolean isActive() {
        return delayNanos != 0;
    }

    /// Delays the completion of a write.
    void pause() {
        long nanos = delayNanos;
        if (nanos != 0) {
            boolean _ = lifted.awaitUninterruptibly(() -> !isActive(), nanos);
        }
    }

    /// Ends the delay, also for the writes that are waiting.
    public void lift() {
        delayNanos = 0;
        lifted.signal();
    }
}
