package dev.lockstep.block;

import java.util.concurrent.TimeoutException;

/// Marks a failure as a time-out, after which `./verify` may repeat the test class.
public final class TimeLimits {
    private TimeLimits() {}

    /// Returns the failure for an expired time limit. It must not be used for a crashed process or for wrong data.
    public static AssertionError exceeded(String message) {
        return new AssertionError(message, new TimeoutException());
    }
}
