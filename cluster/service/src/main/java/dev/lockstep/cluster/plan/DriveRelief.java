package dev.lockstep.cluster.plan;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.DriveReport;
import dev.lockstep.cluster.catalog.DriveRequest;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.pool.Pool;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.ToIntBiFunction;

/// Chooses the replica that leaves a nearly full drive for another drive of its host.
///
/// The target ends in a lower [Fullness] than the source had, so the moves come to an end.
public final class DriveRelief {
    public record Move(VolumeRecord volume, DriveRecord target) {}

    /// @param suffices whether its drive is no longer nearly full without it
    private record Option(Move move, Fullness source, long bytes, boolean suffices, int failures) {}

    /// Writes continue only when the first move is complete, so the smallest replica that suffices comes first, and
    /// then the largest.
    private static final Comparator<Option> ORDER = Comparator.comparingInt(Option::failures)
            .thenComparing(Option::source, Comparator.reverseOrder())
            .thenComparing(it -> !it.suffices())
            .thenComparingLong(it -> it.suffices() ? it.bytes() : -it.bytes());

    private DriveRelief() {}

    /// Whether one of a host's drives is nearly full, and another is less so.
    public static boolean isNeeded(Map<String, DriveReport> drives) {
        List<Fullness> found = drives.values().stream()
                .filter(it -> it.state().isUsable())
                .map(it -> Fullness.of(new Pool.Space(it.totalBytes(), it.freeBytes())))
                .distinct()
                .toList();
        return found.size() > 1 && found.stream().anyMatch(Fullness::isUrgent);
    }

    /// Returns the next move on a host; empty if none would help.
    ///
    /// @param failures how often a move of a volume to a drive has been given up. The others come first
    public static Optional<Move> plan(
            ClusterView view,
            Placement placement,
            String host,
            PoolUsage pool,
            ToIntBiFunction<VolumeRecord, DriveRecord> failures) {
        Catalog catalog = view.catalog();
        List<Option> options = new ArrayList<>();
        for (VolumeRecord volume : catalog.volumes().values()) {
            Long bytes = pool.replicaBytes().get(volume.id());
            DriveRecord source = ReplicaDrive.of(catalog, host, volume).orElse(null);
            DriveReport report = source == null ? null : pool.drives().get(source.id());
            if (bytes == null || report == null || !report.state().isUsable() || !mayMove(view, host, volume)) {
                continue;
            }
            Fullness before = Fullness.of(new Pool.Space(report.totalBytes(), report.freeBytes()));
            Fullness after = Fullness.of(new Pool.Space(report.totalBytes(), report.freeBytes() + bytes));
            if (before.isUrgent()) {
                placement.otherDrives(host, volume).stream()
                        .filter(it -> it.fullness().compareTo(before) < 0)
                        .map(DriveRanking.Slot::drive)
                        .forEach(target -> options.add(new Option(
                                new Move(volume, target),
                                before,
                                bytes,
                                !after.isUrgent(),
                                failures.applyAsInt(volume, target))));
            }
        }
        // Of equal options this is the first, which has the best drive.
        return options.stream().min(ORDER).map(Option::move);
    }

    private static boolean mayMove(ClusterView view, String host, VolumeRecord volume) {
        Catalog catalog = view.catalog();
        return volume.origin() == null
                && volume.hosts().contains(host)
                && !ReplicaDrive.mustLeave(catalog, host, volume)
                && !ReplicaDrive.isMoving(catalog, host, volume)
                && DriveRequest.of(catalog, host, volume)
                        .filter(it -> it.cause() == DriveRequest.Cause.OPERATOR)
                        .isEmpty();
    }
}
