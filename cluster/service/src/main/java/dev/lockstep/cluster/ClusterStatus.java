package dev.lockstep.cluster;

import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.etcd.EtcdHealth;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.report.DriveStatus;
import dev.lockstep.cluster.report.IoRates;
import dev.lockstep.cluster.report.Problem;
import dev.lockstep.cluster.report.ProblemKind;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.schedule.ScheduleStatus;
import java.util.List;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// The status of a cluster, as one host sees it. `RecordJson.tree` gives its JSON form.
///
/// @param host the host that reports
/// @param fault why nothing can be changed, such as an outage of etcd; null if there is no such fault
/// @param planner the host that plans; null if there is none
/// @param rebuildBytesPerSecond the rate at which each host sends rebuilds; null for no limit
/// @param attention what an operator should look at, one message each; empty in a healthy cluster
/// @param problems the same, grouped by cause and worst first, and the notices
/// @param etcd the state of etcd; null if it has not been examined
public record ClusterStatus(
        String id,
        String host,
        @Nullable String fault,
        @Nullable String planner,
        long replaceAfterSeconds,
        @Nullable Long rebuildBytesPerSecond,
        List<HostStatus> hosts,
        List<VolumeStatus> volumes,
        List<GuestStatus> guests,
        List<ScheduleStatus> schedules,
        List<String> attention,
        List<Problem> problems,
        @Nullable EtcdHealth etcd) {

    /// Whether an operator has to act, or to wait. Otherwise `cluster status` prints "Nothing needs attention".
    public boolean needsAttention() {
        return !attention.isEmpty();
    }

    /// Returns the volumes that `cluster status --wait` also waits for. One that rebalancing moves is left out: that
    /// can take hours, and the volume keeps its replicas meanwhile.
    public List<VolumeStatus> unsettled() {
        List<String> moving = problems.stream()
                .filter(it -> it.is(ProblemKind.REBALANCING))
                .flatMap(it -> it.effects().stream())
                .flatMap(it -> it.volumes().stream())
                .toList();
        return volumes.stream()
                .filter(it -> !it.settled() && !moving.contains(it.name()))
                .toList();
    }

    /// Returns the drives of all hosts.
    public List<DriveStatus> drives() {
        return hosts.stream().flatMap(it -> it.drives().stream()).toList();
    }

    public Optional<DriveStatus> drive(DriveRecord drive) {
        return drives().stream()
                .filter(it -> it.host().equals(drive.host()) && it.id().equals(drive.id()))
                .findFirst();
    }

    /// Returns the I/O rates of all volumes together.
    public IoRates io() {
        return volumes.stream().map(VolumeStatus::io).reduce(IoRates.IDLE, IoRates::plus);
    }

    /// Returns the hosts without the witnesses.
    public List<HostStatus> storageHosts() {
        return hosts.stream().filter(it -> !it.witness()).toList();
    }

    /// The status of a host that has not been removed.
    ///
    /// @param online whether its service responds
    /// @param mode `active`, `drained`, or `evacuated` if its replicas move away too
    /// @param capacityBytes the configured limit, or else the size of the pool's drives; 0 if unknown
    /// @param freeBytes the free space of the pool's drives; 0 if unknown
    /// @param provisionedBytes the sum of its replicas' sizes
    /// @param replicas how many volumes have it as a member, or are to
    /// @param witness whether it has neither replicas nor guests; its capacity is then 0
    /// @param leased whether it holds its lease in etcd, without which it receives no replicas
    /// @param version the version of Lockstep that it runs, or ran last; null if that release does not publish it
    /// @param format the newest catalog format that this version supports
    /// @param poolBytes the size of the pool's drives; 0 if unknown
    /// @param repairedBlocks how many damaged blocks of 4 KiB have been repaired in its pool
    /// @param driveFailing whether so many were repaired recently that its drive needs attention
    /// @param io the mean of the last 10 s, over its clients; null if it does not respond
    /// @param absence null unless it is known to be down: it has no lease or no usable pool, or is isolated
    /// @param drives its drives, which together are its pool; none for a witness
    public record HostStatus(
            String name,
            String zone,
            String monitor,
            boolean online,
            HostRecord.Mode mode,
            long capacityBytes,
            long freeBytes,
            long provisionedBytes,
            int replicas,
            int primaries,
            boolean witness,
            boolean leased,
            @Nullable String version,
            int format,
            long poolBytes,
            long repairedBlocks,
            boolean driveFailing,
            @Nullable IoRates io,
            @Nullable Absence absence,
            List<DriveStatus> drives) {}

    /// How long a host has been down, and what becomes of its replicas.
    ///
    /// @param seconds how long it has been down
    /// @param exact false if no host that responds has seen the absence begin, so that it may be longer
    /// @param rebuildInSeconds the time until the planner begins the rebuilds, or 0 if they are due; null if none
    ///     is possible, or the planner does not report its timer
    /// @param rebuildableReplicas how many of its replicas are yet to be assigned to other hosts, and can be
    /// @param blockedReplicas how many cannot be at present
    /// @param obstacle the reason for the first of those; null if there are none
    public record Absence(
            long seconds,
            boolean exact,
            @Nullable Long rebuildInSeconds,
            int rebuildableReplicas,
            int blockedReplicas,
            @Nullable String obstacle) {}
}
