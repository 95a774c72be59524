package dev.lockstep.runtime;

import java.time.Duration;

/// The delays between the attempts at something that keeps failing. Each is twice the previous one, up to a maximum.
/// Not thread-safe.
public final class Backoff {
    private final Duration first;
    private final Duration max;
    private Duration last = Duration.ZERO;

    public Backoff(Duration first, Duration max) {
        this.first = first;
        this.max = max;
    }

    /// Records a failure, and returns the delay until the next attempt.
    public Duration next() {
        last = after(last, first, max);
        return last;
    }

    /// Returns the delay that follows another.
    ///
    /// @param last zero before the first failure
    public static Duration after(Duration last, Duration first, Duration max) {
        return Duration.ofNanos(Math.max(first.toNanos(), Math.min(2 * last.toNanos(), max.toNanos())));
    }

    /// Returns to the first delay.
    public void reset() {
        last = Duration.ZERO;
    }
}
