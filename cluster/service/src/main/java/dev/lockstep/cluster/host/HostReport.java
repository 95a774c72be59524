package dev.lockstep.cluster.host;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveReport;
import dev.lockstep.cluster.catalog.Presence;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.Sorted;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.plan.NodeFacts;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.cluster.report.IoRates;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.colo.integrity.ChecksumWarning;
import dev.lockstep.colo.machine.CopyStatus;
import dev.lockstep.colo.machine.DiskState;
import java.util.Collection;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// What a host reports about itself on request. Unlike its [Presence], this is never stored.
///
/// @param totalBytes the sum over its drives, as is `freeBytes`
/// @param poolFault null if a drive works
/// @param volumes the volumes that have a replica or clients on the host, by ID
/// @param orphans the locations of replicas that the catalog does not assign to the host
/// @param snapshots the snapshots on the host, by the ID of their volume
/// @param io the rates of the host's clients, by the ID of each volume that is not idle
/// @param absences the hosts that it finds away, by name
/// @param drives by ID
/// @param missingKeys the IDs of the keys of encrypted volumes that it lacks
public record HostReport(
        long totalBytes,
        long freeBytes,
        @Nullable String poolFault,
        Map<String, VolumeReport> volumes,
        List<String> orphans,
        Map<String, Holdings> snapshots,
        Map<String, IoRates> io,
        Map<String, Away> absences,
        Map<String, DriveReport> drives,
        Set<String> missingKeys) {
    public HostReport {
        missingKeys = Sorted.copyOf(Objects.requireNonNullElse(missingKeys, Set.of()));
        drives = Sorted.copyOf(drives);
    }

    public HostReport(
            long totalBytes,
            long freeBytes,
            @Nullable String poolFault,
            Map<String, VolumeReport> volumes,
            List<String> orphans) {
        this(totalBytes, freeBytes, poolFault, volumes, orphans, Map.of(), Map.of(), Map.of(), Map.of(), Set.of());
    }

    public HostReport withSnapshots(Map<String, Holdings> held) {
        return new HostReport(
                totalBytes, freeBytes, poolFault, volumes, orphans, held, io, absences, drives, missingKeys);
    }

    public HostReport withIo(Map<String, IoRates> rates) {
        return new HostReport(
                totalBytes, freeBytes, poolFault, volumes, orphans, snapshots, rates, absences, drives, missingKeys);
    }

    public HostReport withAbsences(Map<String, Away> timed) {
        return new HostReport(
                totalBytes, freeBytes, poolFault, volumes, orphans, snapshots, io, timed, drives, missingKeys);
    }

    public HostReport withDrives(Map<String, DriveReport> measured) {
        return new HostReport(
                totalBytes, freeBytes, poolFault, volumes, orphans, snapshots, io, absences, measured, missingKeys);
    }

    public HostReport withMissingKeys(Set<String> ids) {
        return new HostReport(totalBytes, freeBytes, poolFault, volumes, orphans, snapshots, io, absences, drives, ids);
    }

    /// Returns the space of the drive that has a host's replica, or else that of the whole pool.
    public Pool.Space spaceOf(Catalog catalog, String host, VolumeRecord volume) {
        return ReplicaDrive.of(catalog, host, volume)
                .map(it -> drives.get(it.id()))
                .map(it -> new Pool.Space(it.totalBytes(), it.freeBytes()))
                .orElseGet(() -> new Pool.Space(totalBytes, freeBytes));
    }

    /// How long a host has been away, by the clock of the host that reports.
    ///
    /// @param exact false if it was already away when the reporter started, or regained etcd
    /// @param countedSeconds the part since the reporter's last outage of etcd, which counts towards
    ///     `replace-after`
    public record Away(long seconds, boolean exact, long countedSeconds) {}

    /// Returns the rates of all the host's clients together.
    public IoRates totalIo() {
        return io.values().stream().reduce(IoRates.IDLE, IoRates::plus);
    }

    /// Returns what the checksums show of the host's replica of a volume; empty if that is unknown.
    public Optional<VolumeStatus.Integrity> integrity(VolumeRecord volume) {
        return Optional.ofNullable(volumes.get(volume.id())).map(VolumeReport::integrity);
    }

    /// Returns how many clients a volume has on the host.
    public int clients(VolumeRecord volume) {
        VolumeReport report = volumes.get(volume.id());
        return report == null ? 0 : report.clients();
    }

    /// What a host reports about the snapshots of one volume. It is never stored.
    ///
    /// @param usedBytes the space of each intact copy, by the snapshot's ID; null unless a replica is running
    /// @param incoming the IDs of the snapshots that the replica is copying
    /// @param exported the IDs of the snapshots that have clients on the host
    /// @param deleted the IDs that have a tombstone in the host's catalog, which may be newer than the caller's
    /// @param reclaiming whether the replica has yet to free the space of deleted snapshots
    /// @param error why the last copy or deletion failed; null if it did not
    /// @param lostBytes how much of each intact copy cannot be read, by the snapshot's ID; absent for 0
    /// @param doubted the IDs of the copies that do not count, because their image may have been changed
    public record Holdings(
            @Nullable Map<String, Long> usedBytes,
            Set<String> incoming,
            Set<String> exported,
            Set<String> deleted,
            boolean reclaiming,
            @Nullable String error,
            Map<String, Long> lostBytes,
            Set<String> doubted) {
        public Holdings {
            exported = Sorted.copyOf(exported);
            deleted = Sorted.copyOf(deleted);
        }
    }

    /// One volume on a host.
    ///
    /// @param failure why its replica does not run; null if it does, or there is none
    /// @param obstacle why the next step keeps failing; null if it does not
    /// @param node null unless a replica is running and has a membership record
    /// @param rejectedSizeBytes the size to which the volume cannot grow, if that is the obstacle, and otherwise 0
    /// @param integrity that of its replica, as it was last seen running; null if that is unknown
    /// @param image the path of an image with data whose replica has no usable state; null if there is none
    /// @param writer whether its clients were the last to write
    /// @param starting whether its replica waits for its turn to start
    /// @param move the progress of a copy to another drive, which is empty while only an old copy remains; null if
    ///     neither applies
    public record VolumeReport(
            int clients,
            @Nullable String failure,
            @Nullable String obstacle,
            @Nullable NodeReport node,
            long rejectedSizeBytes,
            VolumeStatus.@Nullable Integrity integrity,
            @Nullable String image,
            boolean writer,
            boolean starting,
            @Nullable Progress move) {}

    /// Returns why a volume cannot grow to a size; empty if no host has rejected that size.
    public static Optional<String> sizeRejection(Map<String, HostReport> reports, String volumeId, long sizeBytes) {
        return reports.entrySet().stream()
                .flatMap(host -> Stream.ofNullable(host.getValue().volumes().get(volumeId))
                        .filter(volume -> volume.rejectedSizeBytes() == sizeBytes)
                        .map(volume -> "on %s: %s".formatted(host.getKey(), volume.obstacle())))
                .findFirst();
    }

    /// A running replica.
    ///
    /// @param waitingFor what keeps requests from being served; null if nothing does
    /// @param resyncs on the primary, the progress of each member that is being resynchronised
    /// @param checksumWarning why damage may have gone unnoticed; null if nothing is known
    public record NodeReport(
            NodeFacts facts,
            boolean holdsWrites,
            @Nullable String waitingFor,
            Map<String, Progress> resyncs,
            CopyStatus copy,
            @Nullable ChecksumWarning checksumWarning) {
        /// Whether it is a primary with enough replicas in sync.
        public boolean acceptsWrites() {
            return !holdsWrites && !facts.inSync().isEmpty();
        }

        private boolean hasData() {
            return !copy.damaged()
                    && copy.disk() != DiskState.FAILED
                    && (facts.primary() || copy.disk() != DiskState.INCONSISTENT);
        }
    }

    public record Progress(long copiedBytes, long totalBytes) {}

    /// Returns a view in which only the hosts that have responded are online, with the faults that they have reported.
    /// A lease outlasts a crash by seconds, and shows a failed replica only after `replace-after`. A replica that
    /// waits for its start counts as failed, because nothing has checked it.
    public static ClusterView confirm(ClusterView view, Map<String, HostReport> reports) {
        Map<String, Presence> online = new HashMap<>();
        view.online()
                .forEach((host, presence) -> Optional.ofNullable(reports.get(host))
                        .ifPresent(report -> online.put(host, report.amend(presence))));
        return new ClusterView(view.catalog(), online, view.memberships(), view.scrubs(), view.faultNote());
    }

    /// Whether the replica of the volume with an ID waits for its turn to start.
    public boolean awaitsStart(String id) {
        return Optional.ofNullable(volumes.get(id)).map(VolumeReport::starting).orElse(false);
    }

    private Presence amend(Presence presence) {
        Set<String> failed = new HashSet<>(presence.failedVolumes());
        volumes.entrySet().stream()
                .filter(it -> it.getValue().failure() != null || awaitsStart(it.getKey()))
                .forEach(it -> failed.add(it.getKey()));
        Map<String, DriveReport> latest = new HashMap<>(presence.drives());
        // While its state holds, the published report stays, which offers no space on a nearly full drive.
        drives.forEach((id, drive) ->
                latest.merge(id, drive, (published, now) -> published.state() == now.state() ? published : now));
        return new Presence(
                presence.freeBytes(),
                poolFault,
                failed,
                presence.newerCatalog(),
                presence.version(),
                presence.links(),
                latest);
    }

    /// Whether a host reports a running replica with data. The in-sync set may still name a damaged or new disk.
    public static boolean runsCopy(Map<String, HostReport> reports, String host, VolumeRecord volume) {
        return Optional.ofNullable(reports.get(host))
                .map(it -> it.volumes().get(volume.id()))
                .map(VolumeReport::node)
                .filter(NodeReport::hasData)
                .isPresent();
    }

    /// Whether a volume has a primary that accepts writes.
    public static boolean hasWorkingPrimary(Map<String, HostReport> reports, ClusterView view, VolumeRecord volume) {
        return primary(reports.values(), view, volume)
                .filter(NodeReport::acceptsWrites)
                .isPresent();
    }

    /// Returns the report of the replica that is a volume's primary. Of two, the one with the newer record counts.
    /// A primary that etcd shows to have been replaced does not count, even if its successor has not responded.
    public static Optional<NodeReport> primary(Collection<HostReport> reports, ClusterView view, VolumeRecord volume) {
        return reports.stream()
                .flatMap(report -> Stream.ofNullable(report.volumes().get(volume.id())))
                .flatMap(report -> Stream.ofNullable(report.node()))
                .max(Comparator.<NodeReport>comparingLong(
                                node -> node.facts().membership().version())
                        .thenComparing(node -> node.facts().primary()))
                .filter(node -> node.facts().primary())
                .filter(node -> view.membership(volume)
                        .filter(stored -> stored.version()
                                        > node.facts().membership().version()
                                && !stored.primary()
                                        .equals(node.facts().membership().primary()))
                        .isEmpty());
    }
}
