package dev.lockstep.block;

import java.time.Duration;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;

/// Waits for conditions that signal nothing.
public final class Polling {
    private static final long INTERVAL_NANOS = 20_000_000;

    private Polling() {}

    /// Tests a condition until it holds or the time is over, and returns whether it holds.
    public static boolean until(Duration timeout, BooleanSupplier condition) {
        long deadline = System.nanoTime() + timeout.toNanos();
        while (!condition.getAsBoolean()) {
            if (System.nanoTime() - deadline >= 0) {
                return false;
            }
            LockSupport.parkNanos(INTERVAL_NANOS);
        }
        return true;
    }
}
