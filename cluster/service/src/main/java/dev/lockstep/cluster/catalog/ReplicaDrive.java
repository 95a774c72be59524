package dev.lockstep.cluster.catalog;

import com.fasterxml.jackson.annotation.JsonInclude;
import java.util.Objects;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// The drive of one replica. Its host records it before it creates the replica, so that a drive which is not mounted
/// never makes a replica look absent.
///
/// @param drive the drive's ID
/// @param moving whether its host is moving it to another drive, or has yet to complete the copy on this one
/// @param previous during a rebuild, the drive whose copy was in sync when the replica left it; otherwise empty
/// @param mirror null unless the replica is being copied to another drive
public record ReplicaDrive(
        String drive,
        boolean moving,
        String previous,
        @JsonInclude(JsonInclude.Include.NON_NULL) @Nullable Mirror mirror) {
    public static final String PREFIX = "replica-drives/";

    /// The copy of a working replica to another drive.
    ///
    /// @param target the ID of the drive that receives the copy
    /// @param switching whether the replica may have been stopped to complete the copy. It must not start meanwhile
    public record Mirror(String target, boolean switching) {}

    public ReplicaDrive(String drive, boolean moving, String previous) {
        this(drive, moving, previous, null);
    }

    public ReplicaDrive {
        Objects.requireNonNull(drive);
        Objects.requireNonNull(previous);
    }

    /// Returns the record of a replica that is not moving.
    public static ReplicaDrive on(String drive) {
        return new ReplicaDrive(drive, false, "");
    }

    public ReplicaDrive withDrive(String next) {
        return new ReplicaDrive(next, moving, previous);
    }

    /// Returns the record of a replica that is being copied from one drive to another.
    public static ReplicaDrive mirroring(String drive, String target) {
        return new ReplicaDrive(drive, true, "", new Mirror(target, false));
    }

    /// Returns the ID of the drive that receives the replica's copy; empty if there is none.
    public String target() {
        return mirror == null ? "" : mirror.target();
    }

    public boolean isSwitching() {
        return mirror != null && mirror.switching();
    }

    /// Returns this mirror's record in its last stage.
    public ReplicaDrive switching() {
        return new ReplicaDrive(drive, moving, previous, new Mirror(target(), true));
    }

    public static String key(String host, VolumeRecord volume) {
        return PREFIX + host + "/" + volume.id();
    }

    public static Optional<ReplicaDrive> recorded(Catalog catalog, String host, VolumeRecord volume) {
        return catalog.record(key(host, volume), ReplicaDrive.class);
    }

    /// Returns the drive of a host's replica; empty if it has none, or has yet to choose the drive.
    public static Optional<DriveRecord> of(Catalog catalog, String host, VolumeRecord volume) {
        return byId(catalog, host, volume.id()).filter(_ -> volume.involves(host));
    }

    /// Returns the drive on which a host keeps the volume with an ID, if it has a replica of that.
    public static Optional<DriveRecord> byId(Catalog catalog, String host, String volumeId) {
        return catalog.record(PREFIX + host + "/" + volumeId, ReplicaDrive.class)
                .map(ReplicaDrive::drive)
                .or(() -> Optional.of(DriveRecord.FIRST)
                        .filter(_ -> DriveRecord.recorded(catalog, host).isEmpty()))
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
