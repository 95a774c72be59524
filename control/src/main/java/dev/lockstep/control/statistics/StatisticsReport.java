package dev.lockstep.control.statistics;

import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.nbd.RequestStatistics;
import dev.lockstep.nbd.RequestStatistics.Histogram;
import dev.lockstep.nbd.RequestStatistics.Operation;
import dev.lockstep.nbd.RequestStatistics.Sums;
import dev.lockstep.qmp.Json;
import java.util.EnumSet;
import java.util.Set;
import java.util.function.ToLongFunction;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// Builds the reply of `query-blockstats`. QEMU's counters for zoned and merged requests have no
/// counterpart in Lockstep.
record StatisticsReport(Graph graph) {
    private static final Set<Operation> ALL = EnumSet.allOf(Operation.class);
    private static final Set<Operation> WITH_BYTES = EnumSet.of(Operation.READ, Operation.WRITE, Operation.UNMAP);

    /// Describes an export and the nodes below it.
    ObjectNode of(Node node, RequestStatistics statistics) {
        ObjectNode one = Json.object().put("node-name", node.name());
        ObjectNode stats = one.putObject("stats");
        sums(stats, statistics);
        stats.put("wr_highest_offset", node.writes().highest());
        long idle = statistics.idleNanos();
        if (idle >= 0) {
            stats.put("idle_time_ns", idle);
        }
        stats.put("account_invalid", true).put("account_failed", true);
        below(one, node, "parent", "file");
        below(one, node, "backing", "backing");
        return one;
    }

    /// Describes a node alone. Nodes do not count requests.
    ObjectNode of(Node node) {
        ObjectNode one = Json.object().put("node-name", node.name());
        ObjectNode stats = one.putObject("stats");
        sums(stats, new RequestStatistics());
        stats.put("wr_highest_offset", node.writes().highest());
        stats.put("account_invalid", false).put("account_failed", false);
        below(one, node, "parent", "file");
        return one;
    }

    private void below(ObjectNode one, Node node, String member, String role) {
        Gate edge = node.children().get(role);
        Node child = edge == null ? null : graph.target(edge);
        if (child != null) {
            one.set(member, of(child));
        }
    }

    static void sums(ObjectNode stats, RequestStatistics statistics) {
        put(stats, statistics, WITH_BYTES, "%s_bytes", Sums::bytes);
        put(stats, statistics, ALL, "%s_operations", Sums::done);
        put(stats, statistics, ALL, "%s_total_time_ns", Sums::nanos);
        put(stats, statistics, WITH_BYTES, "%s_merged", _ -> 0);
        put(stats, statistics, ALL, "failed_%s_operations", Sums::failed);
        put(stats, statistics, ALL, "invalid_%s_operations", Sums::invalid);
        stats.putArray("timed_stats");
        for (Operation operation : ALL) {
            Histogram histogram = statistics.sums(operation).histogram();
            if (histogram != null) {
                ObjectNode json = stats.putObject(prefix(operation) + "_latency_histogram");
                ArrayNode boundaries = json.putArray("boundaries");
                histogram.boundaries().forEach(boundaries::add);
                ArrayNode bins = json.putArray("bins");
                histogram.bins().forEach(bins::add);
            }
        }
    }

    private static void put(
            ObjectNode stats,
            RequestStatistics statistics,
            Set<Operation> operations,
            String name,
            ToLongFunction<Sums> value) {
        for (Operation operation : operations) {
            stats.put(name.formatted(prefix(operation)), value.applyAsLong(statistics.sums(operation)));
        }
        stats.put(name.formatted("zone_append"), 0);
    }

    private static String prefix(Operation operation) {
        return switch (operation) {
            case READ -> "rd";
            case WRITE -> "wr";
            case UNMAP -> "unmap";
            case FLUSH -> "flush";
        };
    }
}
