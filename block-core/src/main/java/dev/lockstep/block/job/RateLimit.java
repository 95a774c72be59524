package dev.lockstep.block.job;

import java.util.concurrent.TimeUnit;

/// When a job may read next, so that it reads no more than so many bytes a second. The job's lock
/// guards it.
final class RateLimit {
    private static final double NANOS = TimeUnit.SECONDS.toNanos(1);

    private long bytesPerSecond;
    private long next = System.nanoTime();

    /// Lets it read at once, and then no faster.
    ///
    /// @param limit 0 for none
    void limit(long limit) {
        bytesPerSecond = limit;
        next = System.nanoTime();
    }

    long bytesPerSecond() {
        return bytesPerSecond;
    }

    /// How long its next turn is away; 0 or less if it has come.
    long nanosLeft() {
        return bytesPerSecond == 0 ? 0 : next - System.nanoTime();
    }

    void take(long bytes) {
        next = System.nanoTime() + nanos(bytes);
    }

    /// Takes back a part of the last turn.
    void giveBack(long bytes) {
        next -= nanos(bytes);
    }

    private long nanos(long bytes) {
        return bytesPerSecond == 0 ? 0 : (long) (bytes * NANOS / bytesPerSecond);
    }
}
