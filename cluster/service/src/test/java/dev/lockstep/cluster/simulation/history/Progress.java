package dev.lockstep.cluster.simulation.history;

import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.access.KeyRecord;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.DriveRequest;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.SimulatedPool;
import dev.lockstep.cluster.simulation.node.NodeFabric;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.runtime.Deadline;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;

/// Checks [Invariant#COMPLETION]. It takes what fits from the simulated drives, and not from the planner.
record Progress(Operator operator) {
    /// This exceeds the default of `replace-after`, for which the cluster may wait by design.
    private static final Duration TIMEOUT = Duration.ofMinutes(13);

    private static final Duration INTERVAL = Duration.ofSeconds(5);

    /// Waits without a command until no work is left. No fault may begin meanwhile, and a host that is down stays so.
    void require() throws InterruptedException {
        Deadline deadline = Deadline.after(TIMEOUT);
        for (List<String> left = pending(); !left.isEmpty(); left = pending()) {
            Invariant.COMPLETION.require(deadline.pause(INTERVAL), "%s", left);
        }
    }

    private List<String> pending() throws InterruptedException {
        try {
            ClusterStatus status = operator.status();
            ClusterView view = operator.ledger().refresh();
            List<String> left = new ArrayList<>();
            for (VolumeStatus reported : status.volumes()) {
                VolumeRecord volume = view.catalog().volumes().get(reported.name());
                if (volume != null && !needsOperator(view, volume)) {
                    for (String work : pending(view, volume, reported)) {
                        left.add("%s (%s)".formatted(work, reported.progress()));
                    }
                }
            }
            for (DriveRecord drive : view.catalog()
                    .records(DriveRecord.PREFIX, DriveRecord.class)
                    .values()) {
                if (drive.removing() && isReplaced(view, drive)) {
                    left.add("the empty drive %s is not removed".formatted(drive.path()));
                }
            }
            return List.copyOf(left);
        } catch (IOException e) {
            return List.of("there is no status: " + e.getMessage());
        }
    }

    /// Whether only an operator can choose the right data, or too many of the current copies are on hosts that are
    /// down.
    private boolean needsOperator(ClusterView view, VolumeRecord volume) {
        return volume.origin() != null
                || operator.ledger().corrupted.contains(volume.id())
                || new SnapshotIndex(view.catalog()).beforeRestore(volume).isPresent()
                || view.membership(volume)
                        .filter(it -> it.inSync().stream().filter(this::runs).count() >= it.minimum())
                        .isEmpty();
    }

    /// Whether only hosts that are down have one of a volume's snapshots, so that no new replica can be complete.
    private boolean lacksSnapshot(ClusterView view, VolumeRecord volume) {
        List<NodeFabric.Copy> copies = operator.site().nodes().copies(volume.id());
        for (Snapshot snapshot : new SnapshotIndex(view.catalog()).of(volume)) {
            List<String> holders = copies.stream()
                    .filter(it -> it.snapshots().contains(snapshot.id()))
                    .map(NodeFabric.Copy::host)
                    .toList();
            if (!holders.isEmpty() && holders.stream().noneMatch(this::runs)) {
                return true;
            }
        }
        return false;
    }

    private List<String> pending(ClusterView view, VolumeRecord volume, VolumeStatus status) throws IOException {
        List<String> left = new ArrayList<>();
        long places = view.catalog().storageHosts().stream()
                .filter(it -> it.mode() == HostRecord.Mode.ACTIVE && runs(it.name()))
                .filter(it -> DriveRecord.of(view.catalog(), it.name()).stream()
                        .anyMatch(drive -> suits(view, drive, volume)))
                .count();
        boolean isComplete = status.settled()
                && volume.hosts().stream().noneMatch(view::isVacated)
                && volume.surplus().stream().noneMatch(it -> canDelete(view, it, volume));
        boolean canRebuild = !lacksSnapshot(view, volume);
        if (canRebuild && places >= volume.replicas() && !isComplete) {
            left.add("%d hosts have room, but the volume is not settled".formatted(places));
        }
        long away = volume.hosts().stream().filter(it -> !runs(it)).count();
        if (canRebuild
                && places >= Math.max(volume.replicas() - away, VolumeRecord.minimumReplicas(volume.replicas()))) {
            volume.surplus().stream()
                    .filter(it -> canDelete(view, it, volume) && view.isVacated(it))
                    .forEach(it -> left.add("the drained host %s keeps its replica".formatted(it)));
        }
        for (String host : volume.hosts()) {
            if (!runs(host)) {
                continue;
            }
            Optional<DriveRecord> current = ReplicaDrive.of(view.catalog(), host, volume);
            Optional<String> requested =
                    DriveRequest.of(view.catalog(), host, volume).map(DriveRequest::to);
            for (DriveRecord drive : DriveRecord.of(view.catalog(), host)) {
                if (current.equals(Optional.of(drive))) {
                    continue;
                }
                if (hardware(drive).volumes().contains(volume.name())) {
                    left.add("%s keeps a second copy".formatted(drive.path()));
                } else if (DriveRequest.isLeaving(view.catalog(), host, volume)
                        && requested.orElse(drive.id()).equals(drive.id())
                        && suits(view, drive, volume)) {
                    left.add("the replica does not move to %s".formatted(drive.path()));
                }
            }
        }
        return left;
    }

    /// Whether a drive has nothing, and its host runs with another one.
    private boolean isReplaced(ClusterView view, DriveRecord drive) throws IOException {
        return runs(drive.host())
                && hardware(drive).volumes().isEmpty()
                && view.catalog().volumes().values().stream()
                        .noneMatch(it -> ReplicaDrive.of(view.catalog(), drive.host(), it)
                                .equals(Optional.of(drive)))
                && DriveRecord.of(view.catalog(), drive.host()).stream().anyMatch(it -> !it.removing());
    }

    private boolean suits(ClusterView view, DriveRecord drive, VolumeRecord volume) {
        return drive.accepts(VolumeSettings.of(view.catalog(), volume).driveClass())
                && hardware(drive).hasRoomForReplica()
                && !isBlank(drive);
    }

    /// A replica on a lost drive stays in the catalog, because its host cannot know that the drive will not return.
    private boolean canDelete(ClusterView view, String host, VolumeRecord volume) {
        return runs(host)
                && ReplicaDrive.of(view.catalog(), host, volume)
                        .filter(this::isBlank)
                        .isEmpty();
    }

    /// Whether an empty drive has taken this one's place.
    private boolean isBlank(DriveRecord drive) {
        return hardware(drive).isBlank();
    }

    private boolean runs(String host) {
        return operator.runningHosts().stream().anyMatch(it -> it.name().equals(host)) && !isLockedOut(host);
    }

    /// Whether a host has missed a rotation and lacks the new key, so that only `cluster join` brings it back.
    private boolean isLockedOut(String host) {
        List<String> leftOut = KeyRecord.of(operator.ledger().catalog())
                .map(KeyRecord::leftOut)
                .orElse(List.of());
        return leftOut.contains(host)
                && operator.runningHosts().stream()
                        .map(SimulatedHost::name)
                        .filter(it -> !leftOut.contains(it))
                        .noneMatch(it -> operator.site().keys().accepts(it, host));
    }

    private SimulatedPool hardware(DriveRecord drive) {
        SimulatedHost host = operator.site().host(drive.host());
        return host.drives().stream()
                .filter(it -> it.path().equals(Path.of(drive.path())))
                .findFirst()
                .orElse(host.drives().getFirst());
    }
}
