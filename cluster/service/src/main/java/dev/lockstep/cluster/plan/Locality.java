package dev.lockstep.cluster.plan;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.pool.RepairRecord;
import dev.lockstep.colo.machine.Membership;
import java.util.Comparator;
import java.util.Optional;
import java.util.function.ToLongFunction;

/// Decides when a replica moves to the host of a volume's guest.
public final class Locality {
    private Locality() {}

    /// Returns the only host that may write to a volume, which is that of its guest. During a migration there is none.
    public static Optional<String> guestHost(Membership membership) {
        return membership.writers().size() == 1 ? membership.writers().stream().findFirst() : Optional.empty();
    }

    /// Whether a host has the guest of a volume but no replica, and no `volume move` has decided that.
    public static boolean wantsReplica(ClusterView view, String host, VolumeRecord volume) {
        return view.membership(volume).flatMap(Locality::guestHost).equals(Optional.of(host))
                && !volume.hosts().contains(host)
                && !VolumeSettings.of(view.catalog(), volume).placedFor().equals(host);
    }

    /// Returns a volume with a replica on its guest's host in the place of another. The result is empty unless the
    /// volume is healthy, the host has space on a sound drive, and the replicas then share no more zones than
    /// before.
    static Optional<VolumeRecord> moveTo(ClusterView view, Placement placement, String host, VolumeRecord volume) {
        HostRecord target = view.catalog().hosts().get(host);
        if (target == null
                || !wantsReplica(view, host, volume)
                || !isHealthy(view, volume)
                || !RepairRecord.failingDrives(view.catalog(), host).isEmpty()
                || placement.obstacle(target, volume).isPresent()) {
            return Optional.empty();
        }
        String primary = view.membership(volume).orElseThrow().primary();
        ToLongFunction<String> addedNeighbours = leaving -> placement.addedNeighbours(volume, leaving, host);
        return volume.hosts().stream()
                .filter(leaving -> addedNeighbours.applyAsLong(leaving) <= 0)
                .min(Comparator.comparingLong(addedNeighbours)
                        .thenComparing(primary::equals)
                        .thenComparingLong(leaving -> -placement.provisionedBytes(leaving)))
                .map(leaving -> placement.move(volume, leaving, host));
    }

    /// Whether a volume that has a membership record can give up a replica for another.
    static boolean isHealthy(ClusterView view, VolumeRecord volume) {
        return volume.origin() == null
                && volume.surplus().isEmpty()
                && volume.hosts().size() == volume.replicas()
                && view.differingBytes(volume) == 0
                && volume.hosts().stream().noneMatch(it -> Placement.isMisplaced(view.catalog(), it, volume))
                && view.membership(volume).orElseThrow().inSync().containsAll(volume.hosts())
                && volume.hosts().stream()
                        .allMatch(it -> view.isWorking(it, volume) && view.mode(it) == HostRecord.Mode.ACTIVE);
    }
}
