package dev.lockstep.colo.primary;

import dev.lockstep.colo.integrity.PieceCopies;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicLong;

/// The rate at which the primaries of one host compute missing checksums, all together. Thread-safe.
public final class BackfillRate {
    /// The clock reading up to which the volumes have reserved their turns.
    private final AtomicLong reservedNanos = new AtomicLong(System.nanoTime());

    private volatile long bytesPerSecond = 32 << 20;

    /// Sets the rate of the following turns. It must be positive.
    public void set(long bytesPerSecond) {
        this.bytesPerSecond = bytesPerSecond;
    }

    /// Returns how much one step may read: the whole pieces for about half a second.
    long stepBytes() {
        return Math.ceilDiv(bytesPerSecond, 2L * PieceCopies.BYTES_MAX) * PieceCopies.BYTES_MAX;
    }

    /// Returns the turn of one step.
    Duration stepTime() {
        return Duration.ofSeconds(stepBytes()).dividedBy(bytesPerSecond);
    }

    /// Reserves the next free turn, and returns the time until it begins.
    Duration reserve(Duration turn) {
        long now = System.nanoTime();
        long begin = reservedNanos.getAndUpdate(it -> now + Math.max(0, it - now) + turn.toNanos());
        return Duration.ofNanos(Math.max(0, begin - now));
    }
}
