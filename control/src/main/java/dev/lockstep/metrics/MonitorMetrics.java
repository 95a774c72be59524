package dev.lockstep.metrics;

import dev.lockstep.qmp.ErrorClass;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import io.prometheus.metrics.model.snapshots.ClassicHistogramBuckets;
import io.prometheus.metrics.model.snapshots.Labels;
import io.prometheus.metrics.model.snapshots.MetricSnapshots;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// Converts the state of a server to metrics.
record MonitorMetrics(ServerState server) {
    /// Maps the key prefixes of `query-blockstats` to values of the `operation` label.
    private static final Map<String, String> OPERATIONS =
            Map.of("rd", "read", "wr", "write", "unmap", "discard", "flush", "flush");

    /// Boundaries of the latency histogram, in nanoseconds: 20 us to 10 s.
    private static final List<Long> BOUNDARIES = List.of(
            20_000L,
            50_000L,
            100_000L,
            200_000L,
            500_000L,
            1_000_000L,
            2_000_000L,
            5_000_000L,
            10_000_000L,
            50_000_000L,
            100_000_000L,
            500_000_000L,
            1_000_000_000L,
            10_000_000_000L);

    private static final double NANOS = 1e9;

    /// Queries the server and returns its current metrics. Thread-safe.
    ///
    /// @throws IOException if a query fails
    MetricSnapshots collect() throws IOException, InterruptedException {
        Families families = new Families();
        for (JsonNode export : server.exports()) {
            if (!export.path("stats").has("rd_latency_histogram")) {
                enableHistograms(export.path("device").asString());
            }
            export(families, export);
        }
        for (JsonNode job : server.list("query-jobs")) {
            Labels labels =
                    labels("job_id", job, "id").add("type", job.path("type").asString());
            families.gauges("lockstep_job", labels, job);
        }
        for (JsonNode child : server.list("query-quorum")) {
            Labels labels = labels("node", child, "node-name")
                    .add("file", child.path("filename").asString());
            families.counter(
                    "lockstep_quorum_faults",
                    "Requests that a child of a quorum failed, or in which it was outvoted.",
                    labels,
                    child.path("faults").asDouble());
            families.gauge(
                    "lockstep_quorum_damaged_bytes",
                    labels,
                    child.path("damaged-bytes").asDouble());
            families.gauge(
                    "lockstep_quorum_outdated_bytes",
                    labels,
                    child.path("outdated-bytes").asDouble());
            families.counter(
                    "lockstep_quorum_repaired_bytes",
                    "Bytes that were rewritten on a child of a quorum.",
                    labels,
                    child.path("repaired-bytes").asDouble());
            families.gauge(
                    "lockstep_quorum_state",
                    labels.add("state", child.path("state").asString()),
                    1);
        }
        for (JsonNode quorum : server.list("quorum-status")) {
            // A quorum without checksums has none for any byte.
            double bytes = quorum.path(quorum.has("unchecked-bytes") ? "unchecked-bytes" : "size")
                    .asDouble();
            Labels labels = labels("node", quorum, "node-name");
            families.gauge("lockstep_quorum_unchecked_bytes", labels, bytes);
            families.gauges("lockstep_quorum_scrub", labels, quorum.path("scrub"));
        }
        for (JsonNode pair : server.list("colo-status")) {
            Labels labels = labels("pair", pair, "name");
            families.gauges("lockstep_pair", labels, pair);
            for (JsonNode member : pair.path("members")) {
                families.gauges(
                        "lockstep_pair_member",
                        labels.add("member", member.path("name").asString()),
                        member);
            }
        }
        for (JsonNode node : server.list("query-replication")) {
            families.gauges("lockstep_replication", labels("node", node, "node-name"), node);
        }
        for (JsonNode vm : server.list("vm-status")) {
            families.gauges("lockstep_vm", labels("pair", vm, "name"), vm);
        }
        for (JsonNode agent : server.list("query-agent")) {
            families.gauges("lockstep_agent", labels("machine", agent, "machine"), agent);
        }
        for (JsonNode machine : server.list("hub-status")) {
            families.gauges("lockstep_hub", labels("machine", machine, "name"), machine);
        }
        List<JsonNode> clusters = server.list(ClusterMetrics.QUERY);
        clusters.forEach(cluster -> ClusterMetrics.addTo(families, cluster));
        families.gauge(
                "lockstep_healthy", Labels.EMPTY, server.failures(clusters).isEmpty() ? 1 : 0);
        return families.all();
    }

    private static Labels labels(String label, JsonNode answer, String member) {
        return Labels.of(label, answer.path(member).asString());
    }

    /// Starts the latency histograms of an export, unless it has been removed meanwhile.
    private void enableHistograms(String export) throws IOException, InterruptedException {
        ObjectNode arguments = Json.object().put("id", export);
        BOUNDARIES.forEach(arguments.putArray("boundaries")::add);
        try {
            var _ = server.list("block-latency-histogram-set", arguments);
        } catch (QmpException e) {
            if (e.errorClass() != ErrorClass.DEVICE_NOT_FOUND) {
                throw e;
            }
        }
    }

    private static void export(Families families, JsonNode export) {
        JsonNode stats = export.path("stats");
        Labels device = labels("export", export, "device")
                .add("node", export.path("node-name").asString());
        OPERATIONS.forEach((prefix, operation) -> {
            Labels labels = device.add("operation", operation);
            families.counter(
                    "lockstep_requests",
                    "Requests that succeeded.",
                    labels,
                    stats.path(prefix + "_operations").asDouble());
            families.counter(
                    "lockstep_failed_requests",
                    "Requests that failed.",
                    labels,
                    stats.path("failed_" + prefix + "_operations").asDouble());
            families.counter(
                    "lockstep_request_seconds",
                    "Sum of the latencies of all requests.",
                    labels,
                    stats.path(prefix + "_total_time_ns").asDouble() / NANOS);
            JsonNode bytes = stats.path(prefix + "_bytes");
            if (bytes.isNumber()) {
                families.counter("lockstep_bytes", "Bytes of the requests that succeeded.", labels, bytes.asDouble());
            }
            JsonNode histogram = stats.path(prefix + "_latency_histogram");
            if (!histogram.isMissingNode()) {
                families.histogram(
                        "lockstep_request_latency_seconds",
                        "Request latency, recorded from the first scrape on.",
                        labels,
                        buckets(histogram));
            }
        });
    }

    private static ClassicHistogramBuckets buckets(JsonNode histogram) {
        JsonNode boundaries = histogram.path("boundaries");
        JsonNode bins = histogram.path("bins");
        ClassicHistogramBuckets.Builder buckets = ClassicHistogramBuckets.builder();
        for (int index = 0; index < bins.size(); index++) {
            double end =
                    index < boundaries.size() ? boundaries.get(index).asDouble() / NANOS : Double.POSITIVE_INFINITY;
            buckets = buckets.bucket(end, bins.get(index).asLong());
        }
        return buckets.build();
    }
}
