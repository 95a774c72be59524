package dev.lockstep.cluster.plan;

import java.time.Duration;
import java.util.Optional;

/// Finds the host that the primary role of a volume should follow: one that keeps writing while no other does.
///
/// A host qualifies after it has been seen writing in five different seconds. Each attempt to hand the role over
/// doubles that number, so writers that take turns, or a successor that keeps failing, cause ever fewer switchovers.
/// A second instance times forwarded reads in the same way.
/// All times are readings of `Time.nanos`. Thread-safe.
public final class WriterWatch {
    private static final int SECONDS_MIN = 5;
    private static final int SECONDS_MAX = 640;
    private static final long SECOND_NANOS = Duration.ofSeconds(1).toNanos();

    /// The role moves only this soon after a write, so that it stays where it is once the clients have stopped.
    private static final long RECENT_NANOS = Duration.ofSeconds(2).toNanos();

    /// The count of a host that has not written for this long begins again.
    private static final long IDLE_NANOS = Duration.ofMinutes(1).toNanos();

    /// The doubling ends after this long without an attempt.
    private static final long CALM_NANOS = Duration.ofMinutes(30).toNanos();

    /// Guards all that follows.
    private final Object lock = new Object();

    private String host = "";
    private int seconds;
    private long seenNanos;
    private int requiredSeconds = SECONDS_MIN;
    private long attemptNanos;

    /// Records that a host has written since the last call, and returns whether that completes another second
    /// in which it qualifies.
    public boolean observe(String writer, long nowNanos) {
        synchronized (lock) {
            if (!writer.equals(host) || nowNanos - seenNanos > IDLE_NANOS) {
                host = writer;
                seconds = 0;
            } else if (nowNanos - seenNanos < SECOND_NANOS) {
                return false;
            }
            if (seconds == 0 && nowNanos - attemptNanos > CALM_NANOS) {
                requiredSeconds = SECONDS_MIN;
            }
            seenNanos = nowNanos;
            seconds = Math.min(seconds + 1, SECONDS_MAX);
            return seconds >= requiredSeconds;
        }
    }

    /// Returns the host that qualifies and has just written.
    public Optional<String> writer(long nowNanos) {
        synchronized (lock) {
            return seconds >= requiredSeconds && nowNanos - seenNanos <= RECENT_NANOS
                    ? Optional.of(host)
                    : Optional.empty();
        }
    }

    /// Forgets the writer, as when the primary's own host writes, or the role has gone.
    public void reset() {
        synchronized (lock) {
            seconds = 0;
        }
    }

    /// Records an attempt to hand the role to the writer.
    public void recordAttempt(long nowNanos) {
        synchronized (lock) {
            seconds = 0;
            attemptNanos = nowNanos;
            requiredSeconds = Math.min(SECONDS_MAX, 2 * requiredSeconds);
        }
    }
}
