package dev.lockstep.metrics;

import io.prometheus.metrics.model.snapshots.Labels;
import java.util.List;
import tools.jackson.databind.JsonNode;

/// Converts the status of a cluster to metrics. Every host exports the whole cluster, as it sees it.
final class ClusterMetrics {
    /// The query that only the service of a cluster host has.
    static final String QUERY = "cluster-status";

    private ClusterMetrics() {}

    static void addTo(Families families, JsonNode status) {
        Labels cluster = Labels.of("cluster_id", status.path("id").asString());
        families.gauge("lockstep_cluster_available", cluster, status.hasNonNull("fault") ? 0 : 1);
        families.gauge(
                "lockstep_cluster_attention", cluster, status.path("attention").size());
        for (String severity : List.of("critical", "warning", "notice")) {
            long count = status.path("problems")
                    .valueStream()
                    .filter(it -> it.path("severity").asString().equals(severity))
                    .count();
            families.gauge("lockstep_cluster_problems", cluster.add("severity", severity), (double) count);
        }
        if (status.hasNonNull("etcd")) {
            etcd(families, cluster, status.path("etcd"));
        }
        for (JsonNode guest : status.path("guests")) {
            for (JsonNode volume : guest.path("volumes")) {
                families.gauge(
                        "lockstep_cluster_guest_volume",
                        cluster.add("guest", guest.path("name").asString()).add("volume", volume.asString()),
                        1);
            }
        }
        for (String kind : List.of("host", "volume", "guest")) {
            for (JsonNode item : status.path(kind + "s")) {
                Labels labels = cluster.add(kind, item.path("name").asString());
                families.gauges("lockstep_cluster_" + kind, labels, item);
                for (JsonNode drive : item.path("drives")) {
                    families.gauges(
                            "lockstep_cluster_drive",
                            labels.add("drive", drive.path("path").asString())
                                    .add("drive_id", drive.path("id").asString())
                                    .add("class", drive.path("driveClass").asString()),
                            drive);
                }
                for (JsonNode replica : item.path("members")) {
                    families.gauges(
                            "lockstep_cluster_replica",
                            labels.add("host", replica.path("host").asString()),
                            replica);
                }
            }
        }
        for (JsonNode schedule : status.path("schedules")) {
            for (JsonNode runs : schedule.path("runs")) {
                families.gauges(
                        "lockstep_cluster_schedule",
                        cluster.add("kind", schedule.at("/schedule/kind").asString())
                                .add("type", runs.at("/subject/type").asString())
                                .add("name", runs.at("/subject/name").asString()),
                        runs);
            }
        }
    }

    private static void etcd(Families families, Labels cluster, JsonNode etcd) {
        families.gauges("lockstep_cluster_etcd", cluster, etcd);
        JsonNode members = etcd.path("members");
        long online = members.valueStream()
                .filter(it -> it.path("online").asBoolean())
                .count();
        families.gauge("lockstep_cluster_etcd_members", cluster, members.size());
        families.gauge("lockstep_cluster_etcd_members_online", cluster, (double) online);
        families.gauge(
                "lockstep_cluster_etcd_alarms", cluster, etcd.path("alarms").size());
    }

    /// Returns one message for each failed replica on the host that reports.
    static List<String> failures(JsonNode status) {
        return status.path("volumes")
                .valueStream()
                .filter(volume -> volume.path("members")
                        .valueStream()
                        .anyMatch(replica -> replica.path("host").equals(status.path("host"))
                                && replica.path("state").asString().equals("failed")))
                .map(volume -> volume.path("name").asString() + ": the replica on this host has failed")
                .toList();
    }
}
