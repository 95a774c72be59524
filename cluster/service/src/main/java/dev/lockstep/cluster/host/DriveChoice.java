package dev.lockstep.cluster.host;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.DriveRequest;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.plan.Placement;
import dev.lockstep.cluster.plan.SpaceGauge;
import java.io.IOException;
import java.util.Comparator;
import java.util.Optional;
import java.util.function.Predicate;

/// Applies the [Placement] to this host's drives, and records the drive of a new replica.
public record DriveChoice(LocalHost host) {
    /// Returns the drive on which a replica starts. For one that does not exist yet, it records a drive first.
    ///
    /// @throws IOException if the recorded drive cannot be read, which never means that the replica is absent
    public Drive place(VolumeRecord volume) throws IOException, InterruptedException {
        HostPool pool = host.pool();
        pool.requireRecentCatalog();
        if (!pool.hasDriveRecords()) {
            return pool.requireDrive(volume);
        }
        if (ReplicaDrive.isMoving(host.view().catalog(), host.name(), volume)) {
            pool.recordMove();
        }
        Optional<Drive> recorded = pool.driveOf(volume);
        SpaceMeter gauge = new SpaceMeter(host);
        if (recorded.isPresent()) {
            // A node that starts on a hung drive could not be given up.
            recorded.get().probe();
            if (recorded.get().find(volume).isPresent()
                    || !volume.hosts().contains(host.name())
                    || !isBetterElsewhere(host.view(), gauge, volume, recorded.get())) {
                return recorded.get();
            }
        }
        // This measures outside the transaction.
        var _ = chooseForNew(host.view(), gauge, volume);
        ClusterView _ = host.store().update(view -> {
            // A recovered catalog may lack the record of a replica that exists.
            Drive drive = pool.usableDrives().stream()
                    .filter(it -> recorded.isEmpty() && it.holds(volume))
                    .findFirst()
                    .or(() -> chooseForNew(view, gauge.at(view), volume))
                    .or(() -> emptiest(view.catalog(), volume))
                    .orElseThrow(() -> new IOException(lackOfDrive(view.catalog(), volume)));
            return new CatalogEdit()
                    .put(
                            ReplicaDrive.key(host.name(), volume),
                            ReplicaDrive.recorded(view.catalog(), host.name(), volume)
                                    .map(it -> it.withDrive(drive.id()))
                                    .orElse(ReplicaDrive.on(drive.id())));
        });
        return pool.requireDrive(volume);
    }

    /// Whether a replica that has yet to be created may not use its recorded drive, or fits only on another.
    private boolean isBetterElsewhere(ClusterView view, SpaceGauge gauge, VolumeRecord volume, Drive recorded) {
        return ReplicaDrive.mustLeave(view.catalog(), host.name(), volume)
                || (view.isCurrent()
                        && choose(view, gauge, volume, recorded::equals).isEmpty()
                        && chooseForNew(view, gauge, volume).isPresent());
    }

    private Optional<Drive> chooseForNew(ClusterView view, SpaceGauge gauge, VolumeRecord volume) {
        Optional<String> requested =
                DriveRequest.of(view.catalog(), host.name(), volume).map(DriveRequest::to);
        return requested
                .flatMap(id -> choose(view, gauge, volume, it -> it.id().equals(id) && !it.holds(volume)))
                .or(() -> choose(view, gauge, volume, it -> !it.holds(volume)));
    }

    /// Returns the drive for a replica that seems to fit on none. [SpaceCheck] then decides, because the
    /// placement also counts copies that may go to other drives.
    private Optional<Drive> emptiest(Catalog catalog, VolumeRecord volume) {
        return DriveRecord.of(catalog, host.name()).stream()
                .filter(it -> it.accepts(VolumeSettings.of(catalog, volume).driveClass()))
                .map(host.pool()::drive)
                .filter(it -> it.isUsable() && it.space().copyBytes() > 0 && !it.holds(volume))
                .max(Comparator.comparingLong(it -> it.space().copyBytes()));
    }

    private Optional<Drive> choose(ClusterView view, SpaceGauge gauge, VolumeRecord volume, Predicate<Drive> allowed) {
        return new Placement(view, gauge)
                .chooseDrive(host.name(), volume, usable(allowed))
                .map(host.pool()::drive);
    }

    private Predicate<DriveRecord> usable(Predicate<Drive> allowed) {
        return record -> allowed.and(Drive::isUsable).test(host.pool().drive(record));
    }

    /// Returns the best of the allowed drives that has space for a new copy of a volume with its snapshots.
    public Optional<Drive> chooseForCopy(ClusterView view, VolumeRecord volume, Predicate<Drive> allowed) {
        return choose(view, new SpaceMeter(host), volume, allowed);
    }

    /// Whether the replica is requested on another drive of this host, or no other host has a better place for it.
    public boolean staysOnHost(ClusterView view, VolumeRecord volume) {
        Placement placement = new Placement(view, new SpaceMeter(host));
        placement.distrust(host.suspects());
        return DriveRequest.of(view.catalog(), host.name(), volume).isPresent()
                || placement
                        .chooseFor(volume, host.name(), usable(_ -> true))
                        .filter(it -> !it.host().equals(host.name()))
                        .isEmpty();
    }

    /// Describes the lack of a drive for a volume, with the remedy.
    public String lackOfDrive(Catalog catalog, VolumeRecord volume) {
        String wanted = VolumeSettings.of(catalog, volume).driveClass();
        return "%s has no further working drive%s with enough space; add a drive or a host"
                .formatted(host.name(), wanted.isEmpty() ? "" : " of the class " + wanted);
    }
}
