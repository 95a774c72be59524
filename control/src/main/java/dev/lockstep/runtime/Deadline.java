package dev.lockstep.runtime;

import java.time.Duration;

/// The end of a time-out.
///
/// @param nanos a reading of [Time#nanos]
public record Deadline(long nanos) {
    public static Deadline after(Duration timeout) {
        return new Deadline(Time.nanos() + timeout.toNanos());
    }

    public boolean hasPassed() {
        return Time.nanos() - nanos >= 0;
    }

    /// Returns the time that remains, which is negative after the deadline.
    public Duration left() {
        return Time.since(nanos).negated();
    }

    /// Sleeps before another attempt, and returns true. After the deadline it returns false at once.
    public boolean pause(Duration interval) throws InterruptedException {
        if (hasPassed()) {
            return false;
        }
        Time.sleep(interval);
        return true;
    }
}
