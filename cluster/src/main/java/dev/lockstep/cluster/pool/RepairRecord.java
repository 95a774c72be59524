package dev.lockstep.cluster.pool;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.colo.runtime.Time;
import java.time.Duration;

/// The damaged blocks that have been repaired in one host's pool.
///
/// @param blocks all of them, in blocks of 4 KiB
/// @param recentBlocks those since the operator last acknowledged the repairs, or since 30 days passed without one
/// @param occasions how often the host has stored repairs in that time
/// @param lastMs when it last did, since the epoch
/// @hidden
public record RepairRecord(long blocks, long recentBlocks, long occasions, long lastMs) {
    private static final long FAILING_BLOCKS = 100;
    private static final long FAILING_OCCASIONS = 10;
    private static final Duration MEMORY = Duration.ofDays(30);

    public static String key(String host) {
        return "repairs/" + host;
    }

    /// Returns a host's record as of now.
    public static RepairRecord of(Catalog catalog, String host) {
        RepairRecord stored = catalog.record(key(host), RepairRecord.class).orElse(new RepairRecord(0, 0, 0, 0));
        return Time.now().toEpochMilli() - stored.lastMs > MEMORY.toMillis() ? stored.acknowledged() : stored;
    }

    public RepairRecord plus(long repaired) {
        return new RepairRecord(
                blocks + repaired,
                recentBlocks + repaired,
                occasions + 1,
                Time.now().toEpochMilli());
    }

    public RepairRecord acknowledged() {
        return new RepairRecord(blocks, 0, 0, lastMs);
    }

    /// Whether the drive keeps damaging data.
    public boolean isFailing() {
        return recentBlocks >= FAILING_BLOCKS || occasions >= FAILING_OCCASIONS;
    }
}
