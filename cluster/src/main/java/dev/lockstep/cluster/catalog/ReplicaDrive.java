package dev.lockstep.cluster.catalog;

import java.util.Objects;
import java.util.Optional;

/// The drive of one replica. Its host records it before it creates the replica, so that a drive which is not mounted
/// never makes a replica look absent.
///
/// @param drive the drive's ID
/// @param moving whether the replica has been stopped or is being copied in order to change its drive
/// @hidden
public record ReplicaDrive(String drive, boolean moving) {
    public static final String PREFIX = "replica-drives/";

    public ReplicaDrive {
        Objects.requireNonNull(drive);
    }

    public static String key(String host, VolumeRecord volume) {
        return PREFIX + host + "/" + volume.id();
    }

    public static Optional<ReplicaDrive> recorded(Catalog catalog, String host, VolumeRecord volume) {
        return catalog.record(key(host, volume), ReplicaDrive.class);
    }

    /// Returns the drive of a host's replica; empty if it has none, or has yet to choose the drive.
    public static Optional<DriveRecord> of(Catalog catalog, String host, VolumeRecord volume) {
        return recorded(catalog, host, volume)
                .map(ReplicaDrive::drive)
                .or(() -> Optional.of(DriveRecord.FIRST)
                        .filter(_ -> DriveRecord.recorded(catalog, host).isEmpty()))
                .filter(_ -> volume.involves(host))
                .flatMap(id -> DriveRecord.find(catalog, host, id));
    }

    /// Whether a host's replica is on a drive that is being removed, or lacks the volume's class.
    public static boolean mustLeave(Catalog catalog, String host, VolumeRecord volume) {
        return of(catalog, host, volume)
                .filter(it -> !it.accepts(VolumeSettings.of(catalog, volume).driveClass()))
                .isPresent();
    }

    /// Whether a host is moving its replica to another of its drives.
    public static boolean isMoving(Catalog catalog, String host, VolumeRecord volume) {
        return recorded(catalog, host, volume).filter(ReplicaDrive::moving).isPresent();
    }
}
