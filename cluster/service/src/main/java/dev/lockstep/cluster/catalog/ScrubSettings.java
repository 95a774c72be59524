package dev.lockstep.cluster.catalog;

import java.time.Duration;

/// How the hosts scrub the volumes. It has a key of its own, which hosts without scrubbing preserve.
///
/// @param intervalSeconds the time from the end of a volume's scrub to the start of its next; 0 for no scrubbing
/// @param bytesPerSecond the rate at which a host scrubs the volumes of which it is the primary, all together
public record ScrubSettings(long intervalSeconds, long bytesPerSecond) {
    /// The key, relative to the catalog.
    public static final String KEY = "scrub";

    private static final Duration INTERVAL_MAX = Duration.ofDays(3650);
    private static final long RATE_MIN = 1 << 20;
    private static final ScrubSettings DEFAULT =
            new ScrubSettings(Duration.ofDays(7).toSeconds(), 32 << 20);

    public ScrubSettings {
        if (intervalSeconds < 0 || intervalSeconds > INTERVAL_MAX.toSeconds()) {
            throw new IllegalArgumentException("--scrub-interval must be between 1 second and 10 years, or 0 for none");
        }
        if (bytesPerSecond < RATE_MIN) {
            throw new IllegalArgumentException(
                    "--scrub-rate must be at least 1M; to switch scrubbing off, pass --scrub-interval 0");
        }
    }

    /// Returns the settings in a catalog, or the defaults if it has no valid ones.
    public static ScrubSettings of(Catalog catalog) {
        return catalog.record(KEY, ScrubSettings.class).orElse(DEFAULT);
    }

    public boolean isEnabled() {
        return intervalSeconds > 0;
    }
}
