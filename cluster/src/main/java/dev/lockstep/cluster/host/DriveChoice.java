package dev.lockstep.cluster.host;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.pool.RepairRecord;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Predicate;

/// Chooses and records the drives of this host's replicas.
///
/// @hidden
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
        if (recorded.isPresent()) {
            // A node that starts on a hung drive could not be given up.
            recorded.get().probe();
            if (recorded.get().find(volume).isPresent()
                    || !volume.hosts().contains(host.name())
                    || !ReplicaDrive.mustLeave(host.view().catalog(), host.name(), volume)) {
                return recorded.get();
            }
        }
        Map<String, Long> expected = pool.expectedWrites().remainingBytes(pool);
        ClusterView _ = host.store().update(view -> {
            // A recovered catalog may lack the record of a replica that exists.
            Drive drive = pool.usableDrives().stream()
                    .filter(it -> recorded.isEmpty() && it.holds(volume))
                    .findFirst()
                    .or(() -> choose(view.catalog(), volume, expected, it -> !it.holds(volume)))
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

    /// Returns the emptiest usable drive of a volume's class. Among those that could take the whole volume, the
    /// sizes of their replicas count too, because thin replicas grow later.
    ///
    /// @param expected what the [ExpectedWrites] have yet to allocate, by the volume's ID
    private Optional<Drive> choose(
            Catalog catalog, VolumeRecord volume, Map<String, Long> expected, Predicate<Drive> allowed) {
        record Candidate(Drive drive, long roomBytes, long provisionedBytes, boolean failing) {}
        List<Candidate> candidates = new ArrayList<>();
        for (DriveRecord record : DriveRecord.of(catalog, host.name())) {
            Drive drive = host.pool().drive(record);
            if (record.accepts(VolumeSettings.of(catalog, volume).driveClass())
                    && drive.isUsable()
                    && drive.space().copyBytes() > 0
                    && allowed.test(drive)) {
                List<VolumeRecord> others = catalog.volumes().values().stream()
                        .filter(it -> ReplicaDrive.of(catalog, host.name(), it).equals(Optional.of(record)))
                        .toList();
                candidates.add(new Candidate(
                        drive,
                        drive.space().copyBytes()
                                - others.stream()
                                        .mapToLong(it -> expected.getOrDefault(it.id(), 0L))
                                        .sum(),
                        volume.sizeBytes()
                                + others.stream()
                                        .mapToLong(VolumeRecord::sizeBytes)
                                        .sum(),
                        RepairRecord.of(catalog, record).isFailing()));
            }
        }
        return candidates.stream()
                .filter(it -> it.roomBytes() >= volume.sizeBytes())
                .min(Comparator.comparing(Candidate::failing)
                        .thenComparingDouble(it -> (double) it.provisionedBytes() / it.roomBytes()))
                .or(() -> candidates.stream().max(Comparator.comparingLong(Candidate::roomBytes)))
                .map(Candidate::drive);
    }

    /// Returns the best of the allowed drives that has space for a new copy of a volume with its snapshots.
    public Optional<Drive> chooseForCopy(ClusterView view, VolumeRecord volume, Predicate<Drive> allowed)
            throws InterruptedException {
        if (choose(view.catalog(), volume, Map.of(), allowed).isEmpty()) {
            return Optional.empty();
        }
        List<HostRecord> sources = view.catalog()
                .presentHosts(it -> view.isOnline(it)
                        && view.membership(volume)
                                .filter(record -> record.inSync().contains(it))
                                .isPresent());
        long bytes = SpaceCheck.Kind.COPY.spaceBytes(ReplicaSpace.usage(host, sources, volume).values().stream()
                .mapToLong(ReplicaSpace.Usage::usedBytes)
                .max()
                .orElse(0));
        return choose(
                view.catalog(),
                volume,
                host.pool().expectedWrites().remainingBytes(host.pool()),
                allowed.and(it -> it.space().copyBytes() >= bytes));
    }

    /// Describes the lack of a drive for a volume, with the remedy.
    public String lackOfDrive(Catalog catalog, VolumeRecord volume) {
        String wanted = VolumeSettings.of(catalog, volume).driveClass();
        return "%s has no further working drive%s with enough space; add a drive or a host"
                .formatted(host.name(), wanted.isEmpty() ? "" : " of the class " + wanted);
    }
}
