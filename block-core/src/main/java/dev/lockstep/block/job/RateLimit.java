package dev.lockstep.block.job;

import java.util.concurrent.TimeUnit;

/// Limits the read rate of a job or a resync. Not thread-safe.
public final class RateLimit {
    private static final double NANOS = TimeUnit.SECONDS.toNanos(1);

    private long bytesPerSecond;
    private long next = System.nanoTime();

    /// Sets the limit. The next read is admitted immediately.
    ///
    /// @param limit bytes per second; 0 for none
    public void limit(long limit) {
        bytesPerSecond = limit;
        next = System.nanoTime();
    }

    long bytesPerSecond() {
        return bytesPerSecond;
    }

    /// The time until the next read is admitted; 0 or less if it is now.
    public long nanosLeft() {
        return bytesPerSecond == 0 ? 0 : next - System.nanoTime();
    }

    /// Charges a read that begins now.
    public void take(long bytes) {
        next = System.nanoTime() + nanos(bytes);
    }

    /// Refunds bytes that were charged but not read.
    void giveBack(long bytes) {
        next -= nanos(bytes);
    }

    private long nanos(long bytes) {
        return bytesPerSecond == 0 ? 0 : (long) (bytes * NANOS / bytesPerSecond);
    }
}
