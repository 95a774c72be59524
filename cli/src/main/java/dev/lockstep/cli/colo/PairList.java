package dev.lockstep.cli.colo;

import dev.lockstep.cli.common.AnswerTable;
import dev.lockstep.cli.common.Failure;
import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.stream.Collectors;
import org.apache.commons.io.file.PathUtils;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;

/// `lockstep colo status` without arguments: the status of every pair configured on this host.
final class PairList {
    /// Per pair, so that a server that hangs delays the list only briefly.
    private static final Duration TIMEOUT = Duration.ofSeconds(10);

    private PairList() {}

    /// Returns the status of each pair in a configuration directory. A node that cannot be queried
    /// has only `name`, `error` and the `state` `unreachable`.
    static ArrayNode query(Path directory) throws IOException, InterruptedException {
        List<Path> files = ServerConfig.pairFiles(directory);
        if (files.isEmpty()) {
            throw new UsageError(
                    "no pair is configured in %s: pass --monitor ADDRESS or --config FILE, or run 'lockstep colo init'"
                            .formatted(directory));
        }
        ArrayNode all = Json.array();
        for (Path file : files) {
            all.add(status(file));
        }
        return all;
    }

    private static JsonNode status(Path file) throws InterruptedException {
        String name = PathUtils.getBaseName(file);
        try {
            ServerConfig config = ServerConfig.read(file);
            name = Objects.requireNonNullElse(config.get("--name"), name);
            try (QmpClient client = MonitorOption.of(config).connect(TIMEOUT, new QmpClient.Listener() {})) {
                return client.execute("colo-status", Json.object(), TIMEOUT);
            }
        } catch (IOException | UsageError e) {
            String error = e instanceof IOException failure ? Failure.sentence(failure) : e.getMessage();
            return Json.object().put("name", name).put("state", "unreachable").put("error", error);
        }
    }

    private static String otherMembers(JsonNode status) {
        return status.path("members")
                .valueStream()
                .map(member -> member.path("name").asString())
                .filter(name -> !name.equals(status.path("node").asString()))
                .collect(Collectors.joining(","));
    }

    /// Returns a table with one row per pair, followed by the errors and recommended actions.
    static String format(ArrayNode pairs) {
        ArrayNode rows = Json.array();
        StringBuilder notes = new StringBuilder();
        for (JsonNode pair : pairs) {
            String name = pair.path("name").asString();
            rows.addObject()
                    .put("PAIR", name)
                    .put("ROLE", pair.path("role").asString("-"))
                    .put("STATE", pair.path("state").asString())
                    .put("DISK", pair.path("disk").asString("-"))
                    .put("CONNECTION", pair.path("connection").asString("-"))
                    .put(
                            "PEER",
                            pair.has("members")
                                    ? otherMembers(pair)
                                    : pair.path("peer").path("address").asString("-"));
            for (String key : List.of("error", "advice")) {
                if (pair.path(key).isString()) {
                    notes.append("\n%s: %s".formatted(name, pair.path(key).asString()));
                }
            }
        }
        return AnswerTable.of(rows) + (notes.isEmpty() ? "" : "\n" + notes);
    }
}
