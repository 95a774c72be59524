package dev.lockstep.cluster.catalog;

import com.fasterxml.jackson.annotation.JsonInclude;
import dev.lockstep.block.filter.throttle.Rate;
import java.util.HashSet;
import java.util.Objects;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// The optional settings of a volume. They have a key of their own.
///
/// @param iops the most reads and writes per second; 0 for no limit
/// @param bytesPerSecond the most bytes that are read and written per second; 0 for no limit
/// @param placedFor the host of the volume's guest at the last `volume move`. No replica moves there by itself. Empty
///     for none
/// @param movedFrom the hosts from which `volume move` has taken a replica. Rebalancing returns none to them
/// @param movedTo the hosts that `volume move` has named as the target. Rebalancing leaves their replicas
/// @param driveClass the class of the drives that store its replicas; empty for any drive
/// @param restored null unless a restore has written it
public record VolumeSettings(
        long iops,
        long bytesPerSecond,
        String placedFor,
        Set<String> movedFrom,
        Set<String> movedTo,
        @JsonInclude(JsonInclude.Include.NON_EMPTY) String driveClass,
        @JsonInclude(JsonInclude.Include.NON_NULL) @Nullable Restored restored) {
    /// The record of a restore that has written all data of a volume.
    ///
    /// @param backup the IDs of the repository and of the backup, as `REPOSITORY/BACKUP`
    /// @param complete whether the settings and the guest are restored too
    public record Restored(String backup, boolean complete) {}

    /// The start of the keys, relative to the catalog. The volume's ID follows.
    static final String PREFIX = "volume-settings/";

    public static final VolumeSettings DEFAULT = new VolumeSettings(0, 0, "", Set.of(), Set.of(), "", null);

    /// Below these limits, a guest's requests would time out in the queue.
    private static final long IOPS_MIN = 10;

    private static final long BANDWIDTH_MIN = 1 << 20;

    public VolumeSettings {
        Objects.requireNonNull(placedFor);
        movedFrom = Sorted.copyOf(Objects.requireNonNullElse(movedFrom, Set.of()));
        movedTo = Sorted.copyOf(Objects.requireNonNullElse(movedTo, Set.of()));
        driveClass = Objects.requireNonNullElse(driveClass, "");
        if (!driveClass.isEmpty()) {
            Names.checkLabel("drive class", driveClass);
        }
        if (iops != 0 && (iops < IOPS_MIN || iops > Rate.MAX)) {
            throw new IllegalArgumentException("--iops must be between 10 and 10^15, or 0 for no limit");
        }
        if (bytesPerSecond != 0 && (bytesPerSecond < BANDWIDTH_MIN || bytesPerSecond > Rate.MAX)) {
            throw new IllegalArgumentException("--bandwidth must be between 1M and 900T, or 0 for no limit");
        }
    }

    /// Returns the key of a volume's settings, relative to the catalog.
    public static String key(VolumeRecord volume) {
        return PREFIX + volume.id();
    }

    /// Returns the settings of a volume, or the defaults if the catalog has no valid ones.
    public static VolumeSettings of(Catalog catalog, VolumeRecord volume) {
        return catalog.record(key(volume), VolumeSettings.class).orElse(DEFAULT);
    }

    /// Returns the settings with other limits. Null keeps a limit.
    public VolumeSettings withLimits(@Nullable Long nextIops, @Nullable Long nextBytesPerSecond) {
        return new VolumeSettings(
                Objects.requireNonNullElse(nextIops, iops),
                Objects.requireNonNullElse(nextBytesPerSecond, bytesPerSecond),
                placedFor,
                movedFrom,
                movedTo,
                driveClass,
                restored);
    }

    public VolumeSettings withPlacedFor(String host) {
        return new VolumeSettings(iops, bytesPerSecond, host, movedFrom, movedTo, driveClass, restored);
    }

    public VolumeSettings withDriveClass(String next) {
        return new VolumeSettings(iops, bytesPerSecond, placedFor, movedFrom, movedTo, next, restored);
    }

    public VolumeSettings withRestored(Restored next) {
        return new VolumeSettings(iops, bytesPerSecond, placedFor, movedFrom, movedTo, driveClass, next);
    }

    /// Returns the settings after an operator's move.
    ///
    /// @param to null if the cluster has chosen the target
    public VolumeSettings withMove(String from, @Nullable String to) {
        Set<String> sources = new HashSet<>(movedFrom);
        Set<String> targets = new HashSet<>(movedTo);
        sources.add(from);
        targets.remove(from);
        if (to != null) {
            sources.remove(to);
            targets.add(to);
        }
        return new VolumeSettings(iops, bytesPerSecond, placedFor, sources, targets, driveClass, restored);
    }

    /// Adds these settings of a volume to an edit, unless the catalog has them.
    public CatalogEdit addTo(CatalogEdit edit, Catalog catalog, VolumeRecord volume) {
        if (equals(DEFAULT)) {
            return catalog.get(key(volume)).isEmpty() ? edit : edit.delete(key(volume));
        }
        return equals(of(catalog, volume)) ? edit : edit.put(key(volume), this);
    }
}
