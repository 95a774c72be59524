package dev.lockstep.cluster.catalog;

import java.time.Duration;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// Whether and when replicas are rebalanced.
///
/// @param afterSeconds how long no host may have changed, and no rebuild have run, before a replica moves
public record RebalanceSettings(boolean enabled, long afterSeconds) {
    /// The key, relative to the catalog.
    public static final String KEY = "rebalance";

    private static final Duration AFTER_MAX = Duration.ofDays(3650);
    private static final RebalanceSettings DEFAULT =
            new RebalanceSettings(true, Duration.ofMinutes(10).toSeconds());

    public RebalanceSettings {
        if (afterSeconds < 1 || afterSeconds > AFTER_MAX.toSeconds()) {
            throw new IllegalArgumentException(
                    "--rebalance-after must be between 1 second and 10 years; to switch rebalancing off, pass --rebalance off");
        }
    }

    /// Returns other settings. Null keeps one.
    public RebalanceSettings with(@Nullable Boolean nextEnabled, @Nullable Long nextSeconds) {
        return new RebalanceSettings(
                Objects.requireNonNullElse(nextEnabled, enabled),
                Objects.requireNonNullElse(nextSeconds, afterSeconds));
    }

    /// Returns the settings in a catalog, or the defaults if it has no valid ones.
    public static RebalanceSettings of(Catalog catalog) {
        return catalog.record(KEY, RebalanceSettings.class).orElse(DEFAULT);
    }
}
