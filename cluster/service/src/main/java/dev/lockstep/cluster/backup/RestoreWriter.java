package dev.lockstep.cluster.backup;

import dev.lockstep.backup.Delta;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.Restorer;
import dev.lockstep.backup.Verifier;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Closer;
import dev.lockstep.block.Units;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.luks.ThinMark;
import dev.lockstep.block.text.Sizes;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.call.Network;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.procedure.SpaceEstimate;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotStatus;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.cluster.volume.VolumeCalls.Demand;
import dev.lockstep.cluster.volume.VolumeClient;
import dev.lockstep.colo.volume.ClientServer;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Plans the space of a restore, and writes its volumes. Not thread-safe.
final class RestoreWriter {
    interface Creation {
        /// Creates a volume, and returns its name.
        String run(int replicas) throws IOException, InterruptedException;
    }

    private final ClusterClient client;
    private final Network network;
    private final Repository repository;
    private final SettingsRestore settings;
    private final Consumer<String> progress;

    /// The data and the replicas of each planned volume, by name.
    private final Map<String, Demand> placed = new HashMap<>();

    private final Map<String, Delta> deltas = new HashMap<>();
    private final String snapshotName =
            Snapshot.RESTORE_PREFIX + Names.randomId().substring(0, 8);
    private Map<String, Integer> replicasMax = Map.of();
    private @Nullable String chosenClass;
    private boolean hasOverwritten;
    private List<String> guestVolumes = List.of();

    RestoreWriter(Network network, Repository repository, SettingsRestore settings) {
        this.network = network;
        this.repository = repository;
        this.settings = settings;
        client = settings.client();
        progress = settings.progress();
    }

    /// Finds what has to be written, and throws unless all of it fits. For an existing volume, the backup must be
    /// verified and the volume reserved.
    void plan(List<RestorePart> parts) throws IOException, InterruptedException {
        SpaceEstimate space = new SpaceEstimate();
        VolumeCalls.SpacePlan plan;
        try (Closer resources = new Closer()) {
            for (RestorePart part : parts) {
                Gate source = open(part.disk(), resources);
                // A cluster's own backup lists its encrypted volumes.
                if (settings.contents().replicas().isEmpty() && ThinMark.isOn(source)) {
                    throw new IOException(
                            "%s is an encrypted disk of a pair or a quorum. Restore it to a raw file, and pass that to `lockstep volume create --from` with its --key-file"
                                    .formatted(part.disk().name()));
                }
                if (part.existing() == null) {
                    int replicas = Math.min(replicas(part), replicasMax.getOrDefault(part.volume(), Integer.MAX_VALUE));
                    space.add(part.volume(), source, part.sizeBytes(), replicas, driveClass(part));
                } else if (chosenClass != null
                        && !chosenClass.equals(
                                Objects.requireNonNullElse(part.existing().driveClass(), ""))) {
                    throw new IOException(
                            "--class applies to new volumes, and %s exists. Omit it, and use `lockstep volume set --class`"
                                    .formatted(part.volume()));
                } else {
                    space.add(new Demand(part.volume(), compare(part, source), 0, 0));
                }
            }
            plan = space.check(client, true, progress);
        }
        plan.warnings().forEach(warning -> progress.accept("warning: " + warning));
        long available = settings.cluster().storageHosts().stream()
                .filter(it -> it.online() && it.mode() == HostRecord.Mode.ACTIVE)
                .count();
        for (RestorePart part : parts) {
            String name = part.volume();
            int replicas = plan.replicas().getOrDefault(name, Math.clamp(available, 1, replicas(part)));
            Demand checked = space.demand(name);
            placed.put(name, new Demand(name, checked.data(), part.sizeBytes(), replicas, checked.driveClass()));
        }
    }

    /// Returns what a new volume needs.
    ///
    /// @param exact whether to read its data, of which the zeroes take no space
    Demand estimate(RestorePart part, boolean exact) throws IOException, InterruptedException {
        try (Closer resources = new Closer()) {
            long data = part.sizeBytes();
            // A damaged ISO image must not cost the guest.
            if (!settings.contents().media().containsKey(part.disk().name())) {
                Gate source = open(part.disk(), resources);
                data = exact ? Delta.nonZeroBytes(source) : Delta.allocatedBytes(source, 0);
            }
            return new Demand(part.volume(), data, part.sizeBytes(), replicas(part), driveClass(part));
        }
    }

    /// Limits the replicas with which new volumes start, by their names.
    void limitReplicas(Map<String, Integer> counts) {
        replicasMax = counts;
    }

    private Gate open(Manifest.Disk disk, Closer resources) throws IOException, InterruptedException {
        String operation = "restore " + disk.name();
        new Verifier(repository, Verifier.Depth.LENGTH).require(disk.file(), operation);
        try {
            return repository.openDisk(disk, resources);
        } catch (BlockException e) {
            new Verifier(repository, Verifier.Depth.CHECKSUM).require(disk.file(), operation);
            throw e;
        }
    }

    /// Returns how much of an existing volume has to be overwritten.
    private long compare(RestorePart part, Gate source) throws IOException, InterruptedException {
        progress.accept("comparing %s with the backup".formatted(part.volume()));
        try (BlockDevice volume = connect(part)) {
            Gate target = new Gate(volume);
            if (client.volume(part.volume()).scrub().differingBytes() > 0) {
                // A read shows only one of the replicas.
                deltas.put(part.volume(), Delta.all(source));
                return Math.min(
                        Math.max(source.size(), target.size()),
                        Delta.allocatedBytes(source, 0) + Delta.allocatedBytes(target, 0));
            }
            Delta delta = Delta.between(source, target);
            deltas.put(part.volume(), delta);
            return delta.bytes() + Delta.allocatedBytes(target, source.size());
        }
    }

    /// An encrypted volume encrypts the disk of a plain one.
    private BlockDevice connect(RestorePart part) throws IOException {
        String suffix = part.keyId() == null ? ClientServer.RESERVED : ClientServer.ENCRYPTED;
        return network.open(
                RemoteOptions.of(Objects.requireNonNull(part.existing()).exportWith(suffix)));
    }

    void setDriveClass(@Nullable String driveClass) {
        chosenClass = driveClass;
    }

    /// A cluster that lacks the saved class must still be able to restore the data. Guests share their ISO images.
    private String driveClass(RestorePart part) throws IOException {
        String disk = part.disk().name();
        String wanted = Objects.requireNonNullElse(
                chosenClass,
                settings.contents()
                        .settings()
                        .getOrDefault(disk, VolumeSettings.DEFAULT)
                        .driveClass());
        if (wanted.isEmpty() || settings.contents().media().containsKey(disk)) {
            return "";
        }
        long hosts = settings.cluster().storageHosts().stream()
                .filter(host -> host.drives().stream()
                        .anyMatch(it -> !it.removing() && it.driveClass().equals(wanted)))
                .count();
        if (hosts >= replicas(part)) {
            return wanted;
        }
        String lack = "fewer than %d hosts have a drive of the class %s".formatted(replicas(part), wanted);
        if (chosenClass != null) {
            throw new IOException(lack + ". Add drives, or choose a class from `lockstep cluster drive list`");
        }
        progress.accept("warning: %s may use any drive, because %s".formatted(part.volume(), lack));
        return "";
    }

    private int savedReplicas(RestorePart part) {
        return settings.contents().replicas().getOrDefault(part.disk().name(), 0);
    }

    int replicas(RestorePart part) {
        int hosts = settings.cluster().storageHosts().size();
        return Math.min(hosts, savedReplicas(part) > 0 ? savedReplicas(part) : VolumeRecord.defaultReplicas(hosts));
    }

    /// Makes [#write] keep schedules away from these volumes until their guest has been added.
    void expectGuest(List<RestorePart> parts) {
        guestVolumes = parts.stream().map(RestorePart::volume).toList();
    }

    /// Writes planned volumes, the new ones first. Those are deleted if anything fails or this process ends.
    void write(List<RestorePart> parts) throws IOException, InterruptedException {
        RestorePart fresh =
                parts.stream().filter(it -> it.existing() == null).findFirst().orElse(null);
        if (fresh == null) {
            overwrite(parts);
            client.deferSchedules(guestVolumes, false);
            return;
        }
        VolumeClient.Importer importer = export -> {
            fill(fresh, export);
            settings.mark(List.of(fresh), false);
            write(parts.stream().filter(it -> !it.equals(fresh)).toList());
        };
        String keyId = fresh.keyId();
        String _ = create(
                fresh,
                _ -> keyId == null
                        ? client.create(demand(fresh), null, importer).name()
                        : client.createEncrypted(demand(fresh), keyId, importer).name());
    }

    private Demand demand(RestorePart part) {
        return Objects.requireNonNull(placed.get(part.volume()));
    }

    /// Creates a planned volume with as many of its replicas as the cluster can take, and returns its name.
    String create(RestorePart part, Creation creation) throws IOException, InterruptedException {
        if (replicas(part) < savedReplicas(part)) {
            progress.accept("%s gets %d replicas instead of %d, because the cluster has no more hosts"
                    .formatted(part.volume(), replicas(part), savedReplicas(part)));
        }
        return creation.run((int) demand(part).replicas());
    }

    /// Copies a disk to the export of its new volume.
    void fill(RestorePart part, NbdUri export) throws IOException, InterruptedException {
        progress.accept("restoring " + part.volume());
        try (BlockDevice volume = network.open(RemoteOptions.of(export))) {
            long data = demand(part).data();
            AtomicReference<String> last = new AtomicReference<>(Units.percent(0, data));
            Restorer.restore(repository, part.disk(), volume, false, bytes -> {
                String percent = Units.percent(Math.min(bytes, data), data);
                if (!last.getAndSet(percent).equals(percent)) {
                    progress.accept("restoring %s: %s".formatted(part.volume(), percent));
                }
            });
        }
    }

    private void overwrite(List<RestorePart> parts) throws IOException, InterruptedException {
        for (RestorePart part : parts) {
            if (Objects.requireNonNull(part.existing()).sizeBytes() < part.sizeBytes()) {
                VolumeStatus _ = client.resize(part.volume(), part.sizeBytes());
            }
        }
        for (RestorePart part : parts) {
            progress.accept("restoring %s, of which %s differ"
                    .formatted(part.volume(), Sizes.human(demand(part).data())));
            try (Closer resources = new Closer()) {
                Gate source = repository.openDisk(part.disk(), resources);
                Gate volume = new Gate(resources.add(connect(part)));
                // A restore that begins after this check finds the connection, and is rejected.
                requireReserved(part);
                hasOverwritten = true;
                Objects.requireNonNull(deltas.get(part.volume())).write(source, volume);
                if (volume.size() > source.size()) {
                    volume.zero(source.size(), volume.size() - source.size(), WriteFlag.UNMAP);
                }
                volume.flush();
            }
        }
        for (RestorePart part : parts) {
            requireReserved(part);
        }
    }

    /// Returns the name of the snapshots that must reserve the existing volumes.
    String snapshotName() {
        return snapshotName;
    }

    /// Rejects a volume whose skipped blocks may have changed since the comparison.
    private void requireReserved(RestorePart part) throws IOException, InterruptedException {
        List<String> restores = Stream.of(
                        client.call(SnapshotCalls.LIST, new SnapshotCalls.Listing(part.volume(), false)))
                .filter(it -> it.owner() == Snapshot.Owner.RESTORE)
                .map(SnapshotStatus::name)
                .toList();
        if (restores.isEmpty() || !restores.getLast().equals(snapshotName)) {
            throw new IOException(
                    "another restore of %s has begun, or the snapshot %s was deleted. Run one restore at a time"
                            .formatted(part.volume(), snapshotName));
        }
    }

    /// Whether the data of an existing volume may have changed.
    boolean hasOverwritten() {
        return hasOverwritten;
    }
}
