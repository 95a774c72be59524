package dev.lockstep.cluster.plan;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.function.BiPredicate;

/// Decides whether a host can be spared. Each obstacle is a message with the cause and the remedy.
public final class Maintenance {
    private Maintenance() {}

    /// Returns why a host should not be stopped now: a volume would lack more than this one replica, or have none.
    ///
    /// @param runsCopy whether a host runs a replica of a volume that has data
    public static Optional<String> drainObstacle(
            ClusterView view, String host, BiPredicate<String, VolumeRecord> runsCopy) {
        for (VolumeRecord volume : volumesOf(view, host)) {
            long others = view.membership(volume).stream()
                    .flatMap(it -> it.inSync().stream())
                    .filter(it ->
                            !it.equals(host) && view.isWorking(it, volume) && view.mode(it) == HostRecord.Mode.ACTIVE)
                    .filter(it -> runsCopy.test(it, volume))
                    .count();
            if (others < Math.max(1, volume.replicas() - 1)) {
                return Optional.of(
                        ("the volume %s would have %d of its %d replicas in sync on active hosts; wait until it is healthy,"
                                        + " resume the other hosts, add --replicas")
                                .formatted(volume.name(), others, volume.replicas()));
            }
        }
        return Optional.empty();
    }

    /// Returns why the other hosts cannot take all of a host's replicas.
    public static Optional<String> evacuationObstacle(ClusterView view, String host, SpaceGauge gauge) {
        Placement placement = new Placement(view, gauge);
        for (VolumeRecord volume : volumesOf(view, host)) {
            // Hosts that are being emptied already need their replacements first.
            List<String> staying = new ArrayList<>(volume.hosts());
            staying.removeIf(it -> it.equals(host) || view.isVacated(it));
            VolumeRecord trial = volume;
            while (volume.hosts().contains(host) && staying.size() < volume.replicas()) {
                Optional<String> target = placement.choose(trial, staying);
                if (target.isEmpty()) {
                    return Optional.of(
                            "no host can take its replica of %s (%s); add a host, lower the volume's replicas"
                                    .formatted(volume.name(), placement.obstacles(trial)));
                }
                trial = placement.add(trial, target.get());
                staying.add(target.get());
            }
        }
        return Optional.empty();
    }

    /// Returns why a host may not be removed, apart from the objections of the deletion rule.
    public static Optional<String> removalObstacle(ClusterView view, String host, boolean force) {
        if (view.catalog().presentHosts().size() == 1) {
            return Optional.of("it is the last host of the cluster; stop its service instead");
        }
        return volumesOf(view, host).stream()
                .filter(_ -> !force)
                .findFirst()
                .map(volume ->
                        "it has a replica of the volume %s; run `lockstep cluster drain %s --replicas` first, or pass --force"
                                .formatted(volume.name(), host));
    }

    private static List<VolumeRecord> volumesOf(ClusterView view, String host) {
        return view.catalog().volumes().values().stream()
                .filter(volume -> view.needs(host, volume))
                .toList();
    }
}
