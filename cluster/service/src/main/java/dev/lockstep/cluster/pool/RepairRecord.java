package dev.lockstep.cluster.pool;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.runtime.Time;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/// The damaged blocks that have been repaired on one drive.
///
/// @param blocks all of them, in blocks of 4 KiB
/// @param recentBlocks those since the operator last acknowledged the repairs, or since 30 days passed without one
/// @param occasions how often the host has stored repairs in that time
/// @param lastMs when it last did, since the epoch
public record RepairRecord(long blocks, long recentBlocks, long occasions, long lastMs) {
    private static final long FAILING_BLOCKS = 100;
    private static final long FAILING_OCCASIONS = 10;
    private static final Duration MEMORY = Duration.ofDays(30);

    /// Returns the key for a host's first drive.
    public static String key(String host) {
        return "repairs/" + host;
    }

    public static String key(DriveRecord drive) {
        return key(drive.host()) + (drive.id().equals(DriveRecord.FIRST) ? "" : "/" + drive.id());
    }

    /// Returns the drives of a host that keep damaging data.
    public static List<DriveRecord> failingDrives(Catalog catalog, String host) {
        return DriveRecord.of(catalog, host).stream()
                .filter(it -> of(catalog, it).isFailing())
                .toList();
    }

    /// Returns the stored records of a host by key, including those of the drives that it no longer has.
    public static Map<String, RepairRecord> ofHost(Catalog catalog, String host) {
        Map<String, RepairRecord> records = new TreeMap<>(catalog.records(key(host) + "/", RepairRecord.class));
        catalog.record(key(host), RepairRecord.class).ifPresent(it -> records.put(key(host), it));
        return records;
    }

    /// Returns a drive's record as of now.
    public static RepairRecord of(Catalog catalog, DriveRecord drive) {
        RepairRecord stored = catalog.record(key(drive), RepairRecord.class).orElse(new RepairRecord(0, 0, 0, 0));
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
