package dev.lockstep.cluster.catalog;

import java.util.Objects;
import java.util.Optional;

/// The drive to which a replica is to go, although it could stay where it is. Its host deletes the record once that no
/// longer applies.
///
/// @param from the ID of the replica's drive when the request was made; empty for a replica that had none
/// @param to the ID of the target
public record DriveRequest(String from, String to, Cause cause) {
    public static final String PREFIX = "drive-requests/";

    public enum Cause {
        /// `volume move`. The cluster does not give such a request up while the replica stays on its host.
        OPERATOR,
        FULL_DRIVE,
        REBALANCING
    }

    public DriveRequest {
        Objects.requireNonNull(from);
        Objects.requireNonNull(to);
        Objects.requireNonNull(cause);
    }

    public static String key(String host, VolumeRecord volume) {
        return PREFIX + host + "/" + volume.id();
    }

    /// Returns the request for a host's replica; empty if it is complete, or the replica may no longer use the target.
    public static Optional<DriveRequest> of(Catalog catalog, String host, VolumeRecord volume) {
        return catalog.record(key(host, volume), DriveRequest.class)
                .filter(it -> volume.hosts().contains(host)
                        && it.from.equals(driveOf(catalog, host, volume))
                        && !it.from.equals(it.to)
                        && DriveRecord.find(catalog, host, it.to)
                                .filter(target -> target.accepts(
                                        VolumeSettings.of(catalog, volume).driveClass()))
                                .isPresent());
    }

    /// Adds the request that a volume's replica on the target's host goes there to an edit.
    public static CatalogEdit addTo(
            CatalogEdit edit, Catalog catalog, VolumeRecord volume, DriveRecord target, Cause cause) {
        return edit.put(
                key(target.host(), volume),
                new DriveRequest(driveOf(catalog, target.host(), volume), target.id(), cause));
    }

    /// Whether a host's replica must leave its drive, or is requested to.
    public static boolean isLeaving(Catalog catalog, String host, VolumeRecord volume) {
        return ReplicaDrive.mustLeave(catalog, host, volume)
                || of(catalog, host, volume).filter(it -> !it.from.isEmpty()).isPresent();
    }

    private static String driveOf(Catalog catalog, String host, VolumeRecord volume) {
        return ReplicaDrive.byId(catalog, host, volume.id())
                .map(DriveRecord::id)
                .orElse("");
    }
}
