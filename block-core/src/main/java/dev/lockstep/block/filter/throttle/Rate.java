package dev.lockstep.block.filter.throttle;

/// A rate limit.
///
/// @param average the sustained rate per second; 0 for no limit
/// @param burst the rate per second during a burst; 0 for no bursts
/// @param burstSeconds the maximum length of a burst
public record Rate(long average, long burst, long burstSeconds) {
    /// No limit.
    public static final Rate UNLIMITED = new Rate(0, 0, 1);

    /// Higher than any real rate, and low enough not to overflow.
    public static final long MAX = 1_000_000_000_000_000L;

    /// Validates the values.
    ///
    /// @throws IllegalArgumentException if they are inconsistent
    public Rate {
        if (average < 0 || average > MAX || burst < 0 || burst > MAX) {
            throw new IllegalArgumentException("a rate must be a number from 0 to %d".formatted(MAX));
        }
        if (burst > 0 && burst < average) {
            throw new IllegalArgumentException("the burst rate is less than the average rate");
        }
        if (burst > 0 && average == 0) {
            throw new IllegalArgumentException("a burst needs an average rate as well");
        }
        if (burstSeconds < 1 || (burst == 0 && burstSeconds > 1)) {
            throw new IllegalArgumentException("a burst length must be a number of seconds, and requires a burst rate");
        }
        if (burst > 0 && burstSeconds > MAX / burst) {
            throw new IllegalArgumentException("the bursts are too long");
        }
    }

    /// Whether there is a limit.
    public boolean isLimited() {
        return average > 0;
    }
}
