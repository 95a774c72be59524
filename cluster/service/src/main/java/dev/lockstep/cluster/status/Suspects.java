package dev.lockstep.cluster.status;

import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.plan.Reachability;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.cluster.report.ProblemKind;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.status.ProblemGroups.Cause;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;

/// Names the causes that would explain a note on a volume or a guest, if they are present. It does no I/O.
///
/// @param reports the reports of the hosts that have responded
/// @param hosts the names of the cluster's hosts
record Suspects(Map<String, HostReport> reports, List<String> hosts, Reachability links, DriveOverview drives) {
    List<Cause> of(VolumeStatus volume, Symptom symptom) {
        return switch (symptom.kind()) {
            case UNAVAILABLE ->
                Stream.concat(Stream.of(Cause.FAULT), ofMembers(volume).stream())
                        .toList();
            case DEGRADED, REBUILDING, NO_HOST, SNAPSHOT_COPIES ->
                Stream.concat(ofMembers(volume).stream(), ofUnplaced(volume)).toList();
            case STRANDED -> List.of(Cause.LINKS);
            case NO_SPACE ->
                volume.members().stream()
                        .map(VolumeStatus.Replica::host)
                        .flatMap(host -> ofReplica(host, volume).stream())
                        .filter(it -> it.kind() == ProblemKind.POOL_FULL)
                        .toList();
            case REPLICA, MISPLACED -> ofReplica(symptom.host(), volume);
            case NO_RECORD -> List.of(Cause.FAULT);
            default -> List.of();
        };
    }

    /// Returns the suspects for a guest that cannot run.
    ///
    /// @param volumes the causes that keep each volume from serving, by its name
    static List<Cause> of(GuestStatus guest, Map<String, List<Cause>> volumes) {
        List<Cause> causes = new ArrayList<>(List.of(Cause.offline(guest.host())));
        guest.volumes().forEach(name -> causes.addAll(volumes.getOrDefault(name, List.of())));
        return causes;
    }

    /// Returns the suspects for the replicas that are not in sync.
    private List<Cause> ofMembers(VolumeStatus volume) {
        List<Cause> causes = new ArrayList<>();
        for (VolumeStatus.Replica replica : volume.members()) {
            if (!replica.is(VolumeStatus.Replica.State.IN_SYNC)) {
                causes.addAll(ofReplica(replica.host(), volume));
                Set<String> cut = links.cutFrom(replica.host());
                // A host that has crashed is cut off too, until its lease expires.
                boolean runs = reports.containsKey(replica.host())
                        || !links.links(replica.host()).unreachable().isEmpty();
                if (runs && volume.members().stream().anyMatch(other -> cut.contains(other.host()))) {
                    causes.add(Cause.LINKS);
                }
            }
        }
        return causes;
    }

    /// Returns the suspects for the replicas that have no host yet.
    private Stream<Cause> ofUnplaced(VolumeStatus volume) {
        return hosts.stream()
                .filter(host -> volume.members().size() < volume.replicas()
                        && volume.members().stream().noneMatch(it -> it.host().equals(host)))
                .flatMap(host -> ofHost(host).stream());
    }

    private List<Cause> ofReplica(String host, VolumeStatus volume) {
        return Stream.concat(ofHost(host).stream(), drives.suspects(host, volume.name()).stream())
                .toList();
    }

    private List<Cause> ofHost(String host) {
        return isFull(host)
                ? List.of(Cause.pool(host), Cause.space(host))
                : List.of(Cause.offline(host), Cause.pool(host));
    }

    private boolean isFull(String host) {
        HostReport report = reports.get(host);
        return report != null && new Pool.Space(report.totalBytes(), report.freeBytes()).isFull();
    }
}
