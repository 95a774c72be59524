package dev.lockstep.cli.disk;

import dev.lockstep.backup.Interruption;
import dev.lockstep.block.text.Sizes;
import dev.lockstep.cli.common.JobProgress;
import dev.lockstep.cli.common.MonitorClientOptions;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Option;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// Selects a server's disk, and follows an operation on it.
final class DiskClient extends MonitorClientOptions {
    private static final Duration POLL_INTERVAL = Duration.ofMillis(100);

    @Option(names = "--disk", paramLabel = "NAME", description = "The disk's export or node, if there are several.")
    private @Nullable String name;

    @Option(names = "--json", description = "Print the result as JSON, and no progress.")
    private boolean json;

    @Override
    protected Address defaultAddress(@Nullable ServerConfig file) {
        throw new UsageError("no server is specified: start it with a monitor, and pass that as --monitor ADDRESS");
    }

    void printStatus() throws IOException, InterruptedException {
        try (QmpClient client = connect()) {
            List<JsonNode> disks = disks(client);
            if (json) {
                System.out.println(Json.text(Json.array().addAll(disks)));
                return;
            }
            for (JsonNode disk : disks) {
                print(disk);
                if (disk.path("operation").has("error")) {
                    System.out.println(
                            "last error: " + disk.at("/operation/error").asString());
                }
            }
        }
    }

    /// Runs an operation to its end. An interrupt cancels it, unless it is too late for that.
    void run(ObjectNode request) throws IOException, InterruptedException {
        try (Interruption _ = new Interruption();
                QmpClient client = connect()) {
            List<JsonNode> disks = disks(client);
            if (disks.size() > 1) {
                throw new UsageError("the server has several disks; pass --disk with one of "
                        + disks.stream().map(it -> it.path("name").asString()).collect(Collectors.joining(", ")));
            }
            name = disks.getFirst().path("name").asString();
            ObjectNode started = Json.object();
            Interruption.shield(() -> started.set(
                    "id",
                    client.execute("disk-start", request.put("disk", name), ANSWER_TIMEOUT)
                            .get("id")));
            JsonNode disk;
            try {
                disk = await(client, started);
            } catch (InterruptedException _) {
                JsonNode _ = client.execute("disk-cancel", Json.object().put("disk", name), ANSWER_TIMEOUT);
                System.err.println("Cancelling.");
                disk = await(client, started);
            }
            JsonNode result = disk.path("operation");
            if (json) {
                System.out.println(Json.text(disk));
            } else {
                print(disk);
                result.path("notes").forEach(note -> System.out.println(note.asString()));
                result.path("deletable").forEach(file -> System.out.println("Can be deleted: " + file.asString()));
            }
            if (result.has("error")) {
                throw new IOException(result.path("error").asString());
            }
        }
    }

    private JsonNode await(QmpClient client, JsonNode started) throws IOException, InterruptedException {
        String checking = "";
        try {
            for (JobProgress progress = new JobProgress(); ; Thread.sleep(POLL_INTERVAL)) {
                JsonNode disk = disks(client).getFirst();
                if (!disk.at("/operation/id").equals(started.get("id"))) {
                    throw new IOException("another operation has begun");
                } else if (!disk.at("/operation/running").asBoolean()) {
                    return disk;
                } else if (!json) {
                    String previous = checking;
                    checking = disk.at("/operation/checking").asString();
                    if (!checking.isEmpty() && !checking.equals(previous)) {
                        System.err.println(checking);
                    }
                    disk.path("jobs").forEach(progress::print);
                }
            }
        } catch (IOException e) {
            throw new IOException(
                    "the outcome is unknown: %s. Repeat the command when the server runs".formatted(e.getMessage()), e);
        }
    }

    /// Returns the selected disks, of which there is at least one. An export's ID takes precedence over other names.
    private List<JsonNode> disks(QmpClient client) throws IOException, InterruptedException {
        JsonNode all = client.execute("query-disks", Json.object(), ANSWER_TIMEOUT);
        List<JsonNode> disks = all.valueStream()
                .filter(it -> name == null
                        || it.path("exports")
                                .valueStream()
                                .anyMatch(id -> id.asString().equals(name)))
                .toList();
        if (disks.isEmpty()) {
            disks = all.valueStream()
                    .filter(it -> it.path("export-name").asString().equals(name)
                            || it.findValuesAsString("node-name").contains(name))
                    .toList();
        }
        if (disks.isEmpty()) {
            throw new IOException("the server exports no disk"
                    + (name == null ? "" : " '%s'; `lockstep disk status` lists its disks".formatted(name)));
        }
        return disks;
    }

    private static void print(JsonNode disk) {
        System.out.printf(
                "%s: %s%n",
                disk.path("name").asString(), Sizes.human(disk.path("size").asLong()));
        for (JsonNode image : disk.path("chain")) {
            System.out.printf(
                    "  %s (%s)%s%n",
                    image.path("filename").asString(),
                    image.path("format").asString(),
                    image.path("detached").asBoolean() ? ": deleted, renamed or replaced since it was opened" : "");
        }
        disk.path("jobs").forEach(job -> new JobProgress().print(job));
    }
}
