package dev.lockstep.csi;

import static dev.lockstep.csi.Rpc.rejection;
import static dev.lockstep.csi.Rpc.required;

import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.mount.MountHost;
import dev.lockstep.cluster.snapshot.Inventory;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.csi.wire.Csi;
import dev.lockstep.runtime.Deadline;
import io.grpc.Status;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.function.Predicate;

/// Creates and deletes volumes.
record Provisioning(MountHost host, Snapshots snapshots) {
    private static final Duration WAIT_LIMIT = Duration.ofSeconds(30);
    private static final Duration POLL_INTERVAL = Duration.ofMillis(200);

    Csi.VolumeEntry create(Csi.CreateVolumeRequest request) throws IOException, InterruptedException {
        String subject = Ids.of(required("name", request.getName()));
        Access.require(request.getVolumeCapabilitiesList(), Status.INVALID_ARGUMENT);
        Parameters parameters = Parameters.parse(request.getParametersMap());
        if (request.getChangeableParametersCount() > 0) {
            throw rejection(Status.INVALID_ARGUMENT, "there are no mutable parameters; use `lockstep volume set`");
        }
        Csi.ContentSource source = request.getVolumeContentSource();
        String name = Ids.of(request.getName(), source);
        if (request.hasVolumeContentSource() && name.equals(subject)) {
            throw rejection(Status.INVALID_ARGUMENT, "the content source lacks its ID");
        }
        List<Csi.Topology> requisite = request.getAccessibilityRequirements().getRequisiteList();
        if (!requisite.isEmpty() && requisite.stream().noneMatch(Controller::isOurs)) {
            throw rejection(
                    Status.RESOURCE_EXHAUSTED, "the requested topology has no host of the cluster; omit the topology");
        }
        return Rpc.inTurn(subject, () -> {
            Optional<Inventory.Volume> existing = await(subject, it -> !it.creating());
            if (existing.isEmpty()) {
                begin(name, request, parameters);
            }
            Inventory.Volume volume = existing.isPresent() ? existing.get() : Volumes.require(host, name);
            requireCompatible(volume, name, request, parameters);
            if (!parameters.hasLimitsOf(volume)) {
                var _ = host.call(
                        VolumeCalls.SET,
                        new VolumeCalls.Settings(name, null, parameters.iops(), parameters.bytesPerSecond()));
            }
            if (source.hasVolume()) {
                // No later call is certain to come that could delete the temporary snapshot.
                var _ = await(subject, it -> !it.cloning());
                snapshots.deleteForClone(name);
            }
            Csi.Volume.Builder created = Volumes.describe(volume);
            return Csi.VolumeEntry.newBuilder()
                    .setVolume(request.hasVolumeContentSource() ? created.setContentSource(source) : created)
                    .build();
        });
    }

    /// Waits until the volume that has a name, with any source, is absent or meets a condition.
    private Optional<Inventory.Volume> await(String subject, Predicate<Inventory.Volume> condition)
            throws IOException, InterruptedException {
        for (Deadline deadline = Deadline.after(WAIT_LIMIT); ; ) {
            Optional<Inventory.Volume> volume = Volumes.read(host, subject).volumes().stream()
                    .filter(it -> Ids.withoutSource(it.name()).equals(subject))
                    .findFirst();
            if (volume.stream().allMatch(condition)) {
                return volume;
            }
            if (!deadline.pause(POLL_INTERVAL)) {
                throw rejection(
                        Status.ABORTED,
                        "the volume is still being created; see `lockstep volume status %s`, and try again"
                                .formatted(volume.orElseThrow().name()));
            }
        }
    }

    /// A volume without limits may be that of a call which has ended before it could set them.
    private static void requireCompatible(
            Inventory.Volume volume, String name, Csi.CreateVolumeRequest request, Parameters parameters) {
        if (!volume.name().equals(name)
                || !Access.admits(request.getCapacityRange(), volume.sizeBytes())
                || volume.sizeBytes() < Access.minimumBytes(request.getVolumeCapabilitiesList())
                || !parameters.hasReplicasOf(volume)
                || !(parameters.hasLimitsOf(volume) || (volume.iops() == 0 && volume.bytesPerSecond() == 0))) {
            throw rejection(
                    Status.ALREADY_EXISTS,
                    "the volume %s has that name, but another size, source or parameter; choose another name"
                            .formatted(volume.name()));
        }
    }

    private void begin(String name, Csi.CreateVolumeRequest request, Parameters parameters)
            throws IOException, InterruptedException {
        // The snapshot of an earlier attempt is outdated, and no call follows a rejection below.
        snapshots.deleteForClone(name);
        Csi.ContentSource source = request.getVolumeContentSource();
        Inventory cluster =
                Volumes.read(host, source.hasVolume() ? source.getVolume().getId() : name, parameters);
        long sourceBytes = source.hasSnapshot()
                ? snapshots.require(source.getSnapshot().getId()).sizeBytes()
                : source.hasVolume()
                        ? Volumes.require(cluster, source.getVolume().getId()).sizeBytes()
                        : 0;
        long size = Access.size(
                request.getCapacityRange(),
                Math.max(sourceBytes, Access.minimumBytes(request.getVolumeCapabilitiesList())),
                sourceBytes > 0 ? sourceBytes : Access.DEFAULT_BYTES);
        long replicas = parameters.replicasIn(cluster);
        // The service measures the data of a source, so only the growth counts here.
        if (Math.max(1, size - sourceBytes) > parameters.largestBytes(cluster)) {
            throw rejection(
                    Status.RESOURCE_EXHAUSTED,
                    "too few hosts are online and have room for %d replicas of %d MiB%s; see `lockstep cluster status`, add space, or request fewer replicas"
                            .formatted(
                                    replicas,
                                    Math.ceilDiv(size, 1 << 20),
                                    parameters.driveClass().isEmpty()
                                            ? ""
                                            : " on drives of the class " + parameters.driveClass()));
        }
        String driveClass = parameters.driveClass();
        if (!request.hasVolumeContentSource()) {
            var _ = host.call(
                    VolumeCalls.CREATE,
                    new VolumeCalls.Create(name, size, replicas, false, null, null, driveClass, null));
            return;
        }
        String from = source.hasSnapshot()
                ? source.getSnapshot().getId()
                : snapshots.takeForClone(source.getVolume().getId(), name);
        var _ = host.call(VolumeCalls.CLONE, new VolumeCalls.CloneVolume(name, from, size, replicas, driveClass));
    }

    Csi.Empty delete(Csi.Id request) throws IOException, InterruptedException {
        String id = required("volume_id", request.getId());
        return Rpc.inTurn(Ids.withoutSource(id), () -> {
            Inventory.Volume volume = Volumes.find(host, id).orElse(null);
            if (volume == null) {
                snapshots.deleteForClone(id);
                return Rpc.EMPTY;
            }
            Optional<String> obstacle = obstacleToDeletion(volume);
            if (obstacle.isPresent()) {
                throw rejection(
                        Status.FAILED_PRECONDITION,
                        "cannot delete the volume %s: %s".formatted(Names.quote(id), obstacle.get()));
            }
            // They go one by one, so that the cluster rejects the deletion if another has been taken meanwhile.
            for (Inventory.Saved saved : volume.snapshots()) {
                if (saved.snapshot().owner() != Snapshot.Owner.BACKUP) {
                    snapshots.deleteIfPresent(saved.snapshot().fullName());
                }
            }
            var _ = host.call(VolumeCalls.DELETE, new VolumeCalls.Delete(id, false));
            snapshots.deleteForClone(id);
            return Rpc.EMPTY;
        });
    }

    private Optional<String> obstacleToDeletion(Inventory.Volume volume) throws IOException, InterruptedException {
        if (volume.holder() != null) {
            return Optional.of(Volumes.describeHolder(volume));
        }
        if (!volume.mountable()) {
            return Optional.of("it is read-only or belongs to a guest; use `lockstep volume delete`");
        }
        for (Inventory.Saved saved : volume.snapshots()) {
            Snapshot snapshot = saved.snapshot();
            if (!saved.pinnedBy().isEmpty()) {
                return Optional.of(Snapshots.describeUse(saved));
            }
            if (snapshot.owner() == Snapshot.Owner.RESTORE
                    || (snapshot.owner() == Snapshot.Owner.USER && !Ids.isCloningSnapshot(snapshot.name()))) {
                return Optional.of(
                        "that would destroy the snapshot %s; delete it first".formatted(snapshot.fullName()));
            }
        }
        try (var client = host.service().run()) {
            return client.awaitDisconnects(client.volume(volume.name())).clients() > 0
                    ? Optional.of("it has clients; disconnect them first")
                    : Optional.empty();
        }
    }
}
