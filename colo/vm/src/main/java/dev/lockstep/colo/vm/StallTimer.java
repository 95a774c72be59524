package dev.lockstep.colo.vm;

import java.time.Duration;

/// Measures for how long a value has not changed. Time in which the supervisor itself did not run is not
/// counted. Not thread-safe.
final class StallTimer {
    private static final long STEP_NANOS_MAX = Duration.ofMillis(250).toNanos();

    private long value;
    private long sampledNanos = System.nanoTime();
    private long stalledNanos;

    /// Records the current value, and returns whether it has been the same for longer than a limit.
    boolean isStalled(long current, Duration limit) {
        long now = System.nanoTime();
        stalledNanos = current == value ? stalledNanos + Math.min(now - sampledNanos, STEP_NANOS_MAX) : 0;
        value = current;
        sampledNanos = now;
        return stalledNanos > limit.toNanos();
    }
}
