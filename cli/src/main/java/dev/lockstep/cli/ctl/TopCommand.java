package dev.lockstep.cli.ctl;

import dev.lockstep.block.text.Sizes;
import dev.lockstep.cli.cluster.StatusText;
import dev.lockstep.cli.common.AnswerTable;
import dev.lockstep.cli.common.ClusterOption;
import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.report.IoRates;
import dev.lockstep.qmp.ErrorClass;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.qmp.VolumeSelector;
import java.io.Console;
import java.io.IOException;
import java.nio.file.Files;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// `lockstep top`.
@Command(
        name = "top",
        description = {
            "Show a server's I/O rates, jobs and replication state, updated every second.",
            "",
            "Rates and mean latencies cover the last second. Press Ctrl-C to exit.",
            "",
            "On a host of a cluster it shows the busiest volumes, with the clients on all hosts, as the mean of the last 10 s."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep top --monitor unix:qmp.sock",
            "  lockstep top --pair vm1",
            "  lockstep top    # on a host of a cluster"
        })
public final class TopCommand implements Callable<Integer> {
    private static final Duration ANSWER_TIMEOUT = Duration.ofMinutes(1);
    private static final String HOME_AND_CLEAR = "\033[H\033[J";
    private static final double NANOS_PER_MILLI = 1e6;
    private static final int MILLIS_PER_SECOND = 1000;
    private static final int VOLUMES_MAX = 20;

    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Option(
            names = {"-n", "--count"},
            paramLabel = "N",
            description = "Exit after N updates. Default: run until interrupted.")
    private int count = Integer.MAX_VALUE;

    private final Map<String, JsonNode> before = new HashMap<>();

    @Override
    public Integer call() throws IOException, InterruptedException {
        boolean isTerminal =
                Optional.ofNullable(System.console()).map(Console::isTerminal).orElse(false);
        boolean isOfThisHost = !monitor.isGiven() && Files.exists(ClusterOption.defaultFile());
        try (QmpClient client = isOfThisHost ? new ClusterOption().connect() : monitor.connect();
                QmpClient host = monitor.volume() == null ? null : monitor.connectToHost()) {
            long last = System.nanoTime();
            JsonNode _ = exports(client, 1);
            for (int round = 0; round < count; round++) {
                TimeUnit.SECONDS.sleep(1);
                long now = System.nanoTime();
                List<String> parts = new ArrayList<>();
                ArrayNode clusters = query(host == null ? client : host, "cluster-status");
                parts.add(
                        clusters.isEmpty()
                                ? AnswerTable.of(exports(client, (now - last) / 1e9))
                                : cluster(RecordJson.read(clusters.get(0), ClusterStatus.class), monitor.volume()));
                parts.add(AnswerTable.of(query(client, "query-jobs")));
                for (JsonNode pair : query(client, "colo-status")) {
                    parts.add(pair(pair));
                }
                parts.add(String.join("\n", machines(client)));
                parts.removeIf(String::isEmpty);
                System.out.println((isTerminal ? HOME_AND_CLEAR : "") + String.join("\n\n", parts));
                last = now;
            }
        }
        return 0;
    }

    /// Returns the result of a query as a list, which is empty if the server lacks the command.
    private static ArrayNode query(QmpClient client, String command) throws IOException, InterruptedException {
        try {
            JsonNode answer = client.execute(command, Json.object(), ANSWER_TIMEOUT);
            return answer instanceof ArrayNode list ? list : Json.array().add(answer);
        } catch (QmpException e) {
            if (e.errorClass() == ErrorClass.COMMAND_NOT_FOUND) {
                return Json.array();
            }
            throw e;
        }
    }

    private ArrayNode exports(QmpClient client, double seconds) throws IOException, InterruptedException {
        ArrayNode rows = Json.array();
        for (JsonNode export : query(client, "query-blockstats")) {
            String name = export.path("device").asString();
            JsonNode now = export.path("stats");
            JsonNode then = before.getOrDefault(name, now);
            ObjectNode row = rows.addObject().put("export", name);
            fill(row, "read", "rd", then, now, seconds);
            fill(row, "write", "wr", then, now, seconds);
            before.put(name, now);
        }
        return rows;
    }

    private static void fill(ObjectNode row, String label, String prefix, JsonNode then, JsonNode now, double seconds) {
        long requests = increase(prefix + "_operations", then, now);
        double bytes = increase(prefix + "_bytes", then, now) / seconds;
        double millis = increase(prefix + "_total_time_ns", then, now) / NANOS_PER_MILLI / Math.max(1, requests);
        fill(row, label, requests / seconds, bytes, millis);
    }

    private static void fill(ObjectNode row, String label, double iops, double bytesPerSecond, double millis) {
        row.put(label + "s/s", Math.round(iops))
                .put(label, Sizes.human((long) bytesPerSecond) + "/s")
                .put(label + " latency", "%.3f ms".formatted(millis));
    }

    /// Returns the totals of a cluster, and the rates of its busiest volumes.
    ///
    /// @param only the only volume to show; null for all
    static String cluster(ClusterStatus cluster, @Nullable String only) {
        ArrayNode rows = Json.array();
        cluster.volumes().stream()
                .filter(volume -> only == null
                        || volume.name().equals(VolumeSelector.parse(only).name()))
                .sorted(Comparator.comparingDouble(volume -> -volume.io().iops()))
                .limit(VOLUMES_MAX)
                .forEach(volume -> {
                    ObjectNode row = rows.addObject()
                            .put("volume", volume.name())
                            .put("guest", Objects.requireNonNullElse(volume.guest(), "-"))
                            .put("health", volume.health().toString());
                    IoRates io = volume.io();
                    fill(row, "read", io.readIops(), io.readBytesPerSecond(), io.readLatencyMs());
                    fill(row, "write", io.writeIops(), io.writeBytesPerSecond(), io.writeLatencyMs());
                });
        String table = AnswerTable.table(rows);
        return only == null ? (StatusText.totals(cluster) + "\n\n" + table).strip() : table;
    }

    private static long increase(String member, JsonNode then, JsonNode now) {
        return now.path(member).asLong() - then.path(member).asLong();
    }

    /// Returns a line for each machine of a hub, or for the machine of an agent.
    static List<String> machines(QmpClient client) throws IOException, InterruptedException {
        List<String> lines = new ArrayList<>();
        for (JsonNode status : query(client, "hub-status")) {
            lines.add(machine(
                    status.path("name").asString(),
                    status.path("state").asString(),
                    status.path("lagSeconds").asLong(-1),
                    status.path("waitingBytes").asLong(),
                    status.path("staleBytes").asLong()));
        }
        for (JsonNode status : query(client, "query-agent")) {
            lines.add(machine(
                    status.path("machine").asString(),
                    status.path("state").asString(),
                    Math.floorDiv(status.path("behind-ms").asLong(), MILLIS_PER_SECOND),
                    status.path("waiting-bytes").asLong(),
                    status.path("stale-bytes").asLong()));
        }
        return lines;
    }

    /// Formats the replication state of a machine.
    ///
    /// @param lagSeconds negative if there is no recovery point
    private static String machine(String name, String state, long lagSeconds, long queued, long outOfSync) {
        return "%s: %s, %s%s queued, %s out of sync"
                .formatted(
                        name,
                        state,
                        lagSeconds < 0 ? "" : "lag %d s, ".formatted(lagSeconds),
                        Sizes.human(queued),
                        Sizes.human(outOfSync));
    }

    private static String pair(JsonNode pair) {
        JsonNode advice = pair.path("advice");
        String members = pair.path("members")
                .valueStream()
                .map(member -> "; %s %s"
                        .formatted(
                                member.path("name").asString(),
                                member.path("state").asString()))
                .collect(Collectors.joining());
        return "%s: %s, %s%s%s"
                .formatted(
                        pair.path("name").asString(),
                        pair.path("role").asString(),
                        pair.path("state").asString(),
                        members,
                        advice.isString() ? "; " + advice.asString() : "");
    }
}
