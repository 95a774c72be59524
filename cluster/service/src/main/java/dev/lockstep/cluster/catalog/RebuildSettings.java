package dev.lockstep.cluster.catalog;

import dev.lockstep.block.filter.throttle.Rate;

/// How fast replicas are rebuilt.
///
/// @param bytesPerSecond the rate at which a host copies whole replicas to other hosts, all together; 0 for no limit
public record RebuildSettings(long bytesPerSecond) {
    /// The key, relative to the catalog.
    public static final String KEY = "rebuild";

    private static final long RATE_MIN = 1 << 20;
    private static final RebuildSettings DEFAULT = new RebuildSettings(0);

    public RebuildSettings {
        if (bytesPerSecond != 0 && (bytesPerSecond < RATE_MIN || bytesPerSecond > Rate.MAX)) {
            throw new IllegalArgumentException("--rebuild-rate must be between 1M and 900T, or 0 for no limit");
        }
    }

    /// Returns the settings in a catalog, or the defaults if it has no valid ones.
    public static RebuildSettings of(Catalog catalog) {
        return catalog.record(KEY, RebuildSettings.class).orElse(DEFAULT);
    }
}
