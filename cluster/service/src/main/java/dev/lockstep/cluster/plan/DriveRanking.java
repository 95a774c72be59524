package dev.lockstep.cluster.plan;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.cluster.pool.RepairRecord;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/// The part of a [Placement] that rates and orders the drives of one host. Not thread-safe.
final class DriveRanking {
    /// A drive as the place of a replica.
    ///
    /// @param space what it has before it receives the replica
    /// @param neededBytes what the replica adds
    /// @param failing whether the drive keeps damaging data
    record Slot(DriveRecord drive, Pool.Space space, long neededBytes, boolean failing) {
        boolean fits() {
            return space.totalBytes() == 0 || (space.copyBytes() > 0 && neededBytes <= space.copyBytes());
        }

        /// Returns how full the drive is with the replica.
        Fullness fullness() {
            return Fullness.of(new Pool.Space(space.totalBytes(), space.freeBytes() - neededBytes));
        }

        /// Describes why the replica does not fit, as a clause that names the host.
        String lackOfSpace() {
            return space.describeShortage(neededBytes, drive.host(), drive.path());
        }
    }

    private final ClusterView view;
    private final SpaceGauge gauge;

    /// What the replicas take that this placement has chosen.
    private final Map<DriveRecord, Long> addedBytes = new HashMap<>();

    /// The sum of the sizes of each drive's replicas, as far as it has been needed.
    private final Map<DriveRecord, Long> provisionedBytes = new HashMap<>();

    DriveRanking(ClusterView view, SpaceGauge gauge) {
        this.view = view;
        this.gauge = gauge;
    }

    /// Returns the best of some drives by what their host publishes, which all hosts see alike. The replica may not
    /// fit there.
    Optional<Slot> estimate(List<DriveRecord> drives, VolumeRecord volume) {
        return drives.stream()
                .flatMap(drive -> HostRoom.published(view, drive).map(it -> slot(drive, it, volume)).stream())
                .min(order(volume));
    }

    /// Returns those of some drives that work with their measured space, the best first. The ones on which the replica
    /// does not fit come last.
    List<Slot> measure(List<DriveRecord> drives, VolumeRecord volume) {
        return drives.stream()
                .flatMap(drive -> gauge
                        .space(drive, volume)
                        .or(() -> HostRoom.published(view, drive).filter(it -> it.freeBytes() > 0))
                        .map(it -> slot(drive, it, volume))
                        .stream())
                .sorted(order(volume))
                .toList();
    }

    /// Counts a replica on a drive.
    void add(Slot slot) {
        addedBytes.merge(slot.drive(), slot.neededBytes(), Long::sum);
    }

    private Slot slot(DriveRecord drive, Pool.Space space, VolumeRecord volume) {
        return new Slot(
                drive,
                new Pool.Space(space.totalBytes(), space.freeBytes() - addedBytes.getOrDefault(drive, 0L)),
                gauge.neededBytes(drive, volume),
                RepairRecord.of(view.catalog(), drive).isFailing());
    }

    /// Among the drives that could take the whole volume, the sizes of their replicas count too, because thin replicas
    /// grow later. Among the others, only the free space does.
    private Comparator<Slot> order(VolumeRecord volume) {
        Comparator<Slot> ofLarge = Comparator.comparing(Slot::failing)
                .thenComparing(Slot::fullness)
                .thenComparingDouble(it -> ((double) provisionedBytes(it.drive()) + volume.sizeBytes())
                        / it.space().copyBytes());
        return Comparator.<Slot, Boolean>comparing(it -> !it.fits())
                .thenComparing(it -> !takesAll(it, volume))
                .thenComparing((one, other) -> takesAll(one, volume)
                        ? ofLarge.compare(one, other)
                        : Long.compare(other.space().copyBytes(), one.space().copyBytes()));
    }

    private static boolean takesAll(Slot slot, VolumeRecord volume) {
        return slot.space().copyBytes() >= volume.sizeBytes();
    }

    private long provisionedBytes(DriveRecord drive) {
        return provisionedBytes.computeIfAbsent(
                drive,
                _ -> view.catalog().volumes().values().stream()
                        .filter(it -> it.involves(drive.host())
                                && ReplicaDrive.of(view.catalog(), drive.host(), it)
                                        .equals(Optional.of(drive)))
                        .mapToLong(VolumeRecord::sizeBytes)
                        .sum());
    }
}
