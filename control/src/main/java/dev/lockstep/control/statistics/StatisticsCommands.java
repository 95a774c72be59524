package dev.lockstep.control.statistics;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.filter.throttle.ThrottleDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.graph.Redundant;
import dev.lockstep.block.quorum.QuorumSettings;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.lookup.Devices;
import dev.lockstep.control.lookup.ExportTable;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.control.node.NodeCommands;
import dev.lockstep.control.node.NodeReport;
import dev.lockstep.control.node.ReplicationCommands;
import dev.lockstep.control.quorum.QuorumReport;
import dev.lockstep.metrics.DiskHealth;
import dev.lockstep.nbd.RequestStatistics;
import dev.lockstep.nbd.RequestStatistics.Operation;
import dev.lockstep.qmp.ErrorClass;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.time.Duration;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.BiConsumer;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// The commands for I/O statistics, latency histograms and write thresholds.
@SuppressWarnings("InvalidBlockTag")
public final class StatisticsCommands {
    /// The event for a write beyond a node's threshold.
    public static final String THRESHOLD = "BLOCK_WRITE_THRESHOLD";

    private final DiskHealth health = new DiskHealth();
    private final Names names;
    private final NodeCommands nodes;
    private final BiConsumer<String, ObjectNode> events;

    /// Arguments of `query-blockstats`.
    record StatisticsQuery(@Argument(otherwise = "false") boolean queryNodes) {}

    /// Arguments of `block-latency-histogram-set`.
    record Histograms(
            String id,
            @Nullable List<Long> boundaries,
            @Nullable List<Long> boundariesRead,
            @Nullable List<Long> boundariesWrite,

            @Argument("Ignored: zoned devices are not supported.") @Nullable
            List<Long> boundariesZap,

            @Nullable List<Long> boundariesFlush) {}

    /// Arguments of `block-set-write-threshold`.
    record Threshold(String nodeName, long writeThreshold) {}

    public StatisticsCommands(Names names, NodeCommands nodes, BiConsumer<String, ObjectNode> events) {
        this.names = names;
        this.nodes = nodes;
        this.events = events;
    }

    public List<Command<?>> commands() {
        return List.of(
                Command.query(
                        "query-block", "Lists all devices and exports, as QEMU lists a guest's disks.", _ -> disks()),
                new Command<>(
                        "query-blockstats", StatisticsQuery.class, query -> query.queryNodes() ? ofNodes() : ofDisks()),
                Command.query(
                        DiskHealth.COMMAND,
                        "Checks each export: it is healthy if it can be read and its last write and flush"
                                + " succeeded. One that is not also has `error`. Each problem of a quorum is listed too, as is a `replication` node without redundancy. QEMU has no such command.",
                        _ -> health.check(names.exports().entries().stream()
                                        .filter(export -> !export.isEnding() && export.suspension() == null)
                                        .map(export -> new DiskHealth.Exported(
                                                export.id(),
                                                export.edge(),
                                                export.statistics(),
                                                ioTimeout(export.edge())))
                                        .toList())
                                .addAll(ReplicationCommands.unhealthy(names.graph()))
                                .addAll(new QuorumReport(names.graph()).problems())),
                Command.action("block-latency-histogram-set", Histograms.class, this::measure),
                Command.action("block-set-write-threshold", Threshold.class, this::watch));
    }

    private ArrayNode disks() throws BlockException {
        ArrayNode all = Json.array();
        NodeReport report = nodes.report();
        Map<Node, ObjectNode> described = new HashMap<>();
        for (Devices.Device device : names.devices().all()) {
            all.add(disk(device.id(), device.edge(), report, described).put("qdev", device.id()));
        }
        for (ExportTable.Entry export : names.exports().entries()) {
            all.add(disk(export.id(), export.edge(), report, described));
        }
        return all;
    }

    /// @param described the nodes of the earlier disks, which may be shared
    private ObjectNode disk(String device, @Nullable Gate edge, NodeReport report, Map<Node, ObjectNode> described)
            throws BlockException {
        ObjectNode disk = Json.object()
                .put("device", device)
                .put("type", "unknown")
                .put("removable", false)
                .put("locked", false);
        Node node = names.disk(edge);
        if (node != null && !described.containsKey(node)) {
            ObjectNode inserted = report.json(node, false);
            Node throttle = names.throttleAbove(node);
            if (throttle != null && throttle.bare() instanceof ThrottleDevice limiter) {
                ThrottleReport.add(
                        inserted, report.text(throttle, "throttle-group", limiter.description()), limiter.limits());
            }
            described.put(node, inserted);
        }
        return node == null ? disk : disk.set("inserted", described.get(node));
    }

    private ArrayNode ofDisks() {
        ArrayNode all = Json.array();
        for (Devices.Device device : names.devices().all()) {
            addStatistics(all, device.id(), device.edge(), device.statistics());
        }
        for (ExportTable.Entry export : names.exports().entries()) {
            addStatistics(all, export.id(), export.edge(), export.statistics());
        }
        return all;
    }

    private void addStatistics(ArrayNode all, String device, @Nullable Gate edge, RequestStatistics statistics) {
        Node node = names.disk(edge);
        if (node != null) {
            ObjectNode one = all.addObject().put("device", device);
            one.setAll(new StatisticsReport(names.graph()).of(node, statistics));
        }
    }

    private ArrayNode ofNodes() {
        ArrayNode all = Json.array();
        names.graph().nodes().forEach(node -> all.add(new StatisticsReport(names.graph()).of(node)));
        return all;
    }

    private void measure(Histograms asked) throws QmpException {
        RequestStatistics statistics = statistics(asked.id());
        boolean none = asked.boundaries() == null
                && asked.boundariesRead() == null
                && asked.boundariesWrite() == null
                && asked.boundariesFlush() == null;
        List<Long> all = none ? List.of() : asked.boundaries();
        measure(statistics, Operation.READ, asked.boundariesRead(), all);
        measure(statistics, Operation.WRITE, asked.boundariesWrite(), all);
        measure(statistics, Operation.FLUSH, asked.boundariesFlush(), all);
    }

    private RequestStatistics statistics(String id) throws QmpException {
        ExportTable.Entry export = names.exports().find(id);
        Devices.Device device = names.devices().find(id);
        if (export != null) {
            return export.statistics();
        }
        if (device == null) {
            throw new QmpException(ErrorClass.DEVICE_NOT_FOUND, "Device '%s' not found".formatted(id));
        }
        return device.statistics();
    }

    private static void measure(
            RequestStatistics statistics, Operation operation, @Nullable List<Long> own, @Nullable List<Long> all) {
        List<Long> boundaries = own == null ? all : own;
        if (boundaries != null) {
            statistics.measure(operation, boundaries);
        }
    }

    private void watch(Threshold asked) throws QmpException {
        Node node = names.node(asked.nodeName());
        if (asked.writeThreshold() < 0) {
            throw new QmpException("Parameter 'write-threshold' expects a non-negative offset");
        }
        node.writes()
                .setThreshold(
                        asked.writeThreshold(),
                        (threshold, end) -> events.accept(
                                THRESHOLD,
                                Json.object()
                                        .put("node-name", node.name())
                                        .put("amount-exceeded", end - threshold)
                                        .put("write-threshold", threshold)));
    }

    /// Returns the longest `io-timeout` of the quorums below an export, and at least the default.
    private Duration ioTimeout(Gate export) {
        Node top = names.graph().target(export);
        Duration longest = QuorumSettings.IO_TIMEOUT_DEFAULT;
        for (Node node : top == null ? Set.<Node>of() : names.graph().below(top)) {
            if (node.bare() instanceof Redundant quorum) {
                longest = Collections.max(List.of(longest, quorum.childTimeout()));
            }
        }
        return longest;
    }
}
