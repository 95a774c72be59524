package dev.lockstep.scrub;

import java.time.Duration;

/// How often and how fast disks are scrubbed. A cluster stores it in its catalog.
///
/// @param intervalSeconds the time from the end of a volume's scrub to the start of its next; 0 for no scrubbing
/// @param bytesPerSecond the rate at which a host scrubs the volumes of which it is the primary, all together
public record ScrubSettings(long intervalSeconds, long bytesPerSecond) {
    public static final Duration INTERVAL_MAX = Duration.ofDays(3650);
    private static final long RATE_MIN = 1 << 20;

    /// The default of a quorum and of a pair.
    public static final ScrubSettings MONTHLY =
            new ScrubSettings(Duration.ofDays(30).toSeconds(), 32 << 20);

    public ScrubSettings {
        if (intervalSeconds < 0 || intervalSeconds > INTERVAL_MAX.toSeconds()) {
            throw new IllegalArgumentException("--scrub-interval must be between 1 second and 10 years, or 0 for none");
        }
        if (bytesPerSecond < RATE_MIN) {
            throw new IllegalArgumentException(
                    "--scrub-rate must be at least 1M; to switch scrubbing off, pass --scrub-interval 0");
        }
    }

    public boolean isEnabled() {
        return intervalSeconds > 0;
    }
}
