package dev.lockstep.runtime;

import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.CountDownLatch;

/// The clocks of the [HostRuntime].
public final class Time {
    /// A time-out that never expires. It can be added to a clock's reading.
    public static final Duration UNLIMITED = Duration.ofDays(100 * 365);

    private Time() {}

    /// Reads the monotonic clock. Only differences between its readings have a meaning.
    public static long nanos() {
        return HostRuntime.CURRENT.nanos();
    }

    /// Reads the monotonic clock in milliseconds.
    public static long millis() {
        return Duration.ofNanos(nanos()).toMillis();
    }

    /// Returns the time that has passed since a reading of [#nanos].
    public static Duration since(long nanos) {
        return Duration.ofNanos(nanos() - nanos);
    }

    /// Reads the wall clock, which can jump and can differ between hosts.
    public static Instant now() {
        return HostRuntime.CURRENT.now();
    }

    /// Waits a limited time for a latch, and returns whether it is open. The cluster must use a [Notifier] instead.
    public static boolean await(CountDownLatch latch, Duration timeout) throws InterruptedException {
        return HostRuntime.CURRENT.await(latch, timeout.toNanos());
    }

    public static void sleep(Duration time) throws InterruptedException {
        boolean _ = new Notifier().await(() -> false, time);
    }
}
