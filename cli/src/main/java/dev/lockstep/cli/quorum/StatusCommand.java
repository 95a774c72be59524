package dev.lockstep.cli.quorum;

import dev.lockstep.cli.common.Failure;
import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;

/// `lockstep quorum status`.
@Command(
        name = "status",
        description = {
            "Show each child's state, without comparing or changing data.",
            "",
            "Without arguments, it shows all named quorums of this host.",
            "",
            QuorumCommand.EXIT_HELP
        },
        footer = {
            "",
            "Examples:",
            "  lockstep quorum status --wait vm1",
            "  lockstep quorum status --monitor unix:qmp.sock",
            "  lockstep quorum status quorum:2/3:a.raw:b.raw:c.raw"
        })
final class StatusCommand implements Callable<Integer> {
    /// For each quorum of a list, so that a server that hangs delays the others only briefly.
    private static final Duration LIST_TIMEOUT = Duration.ofSeconds(20);

    private static final Duration STALL_LIMIT = Duration.ofMinutes(1);
    private static final Duration POLL_INTERVAL = Duration.ofMillis(200);

    @Option(
            names = "--wait",
            description = "First wait until the quorum is healthy, or has made no progress for a minute.")
    private boolean wait;

    @Mixin
    private QuorumArguments arguments = new QuorumArguments();

    @Parameters(arity = "0..1", paramLabel = "QUORUM", description = QuorumCommand.NAME_HELP)
    private @Nullable String name;

    @Override
    public Integer call() throws IOException, InterruptedException {
        List<Path> files =
                name == null && !arguments.isGiven() ? ServerConfig.quorumFiles(ServerConfig.directory()) : List.of();
        if (!files.isEmpty()) {
            return print(await(() -> queryAll(files)));
        }
        try {
            return print(queryOne());
        } catch (IOException e) {
            ServerConfig config = arguments.config();
            if (config == null || !config.isOfQuorum()) {
                throw e;
            }
            return print(Json.array().add(unavailable(config.file(), e)));
        }
    }

    private ArrayNode queryOne() throws IOException, InterruptedException {
        if (wait) {
            arguments.awaitServer(name, "lockstep quorum status");
        }
        try (QuorumSession session = arguments.open(name, true, null)) {
            return await(session::quorums);
        }
    }

    /// Returns the status of a named quorum that is not being served.
    private static JsonNode unavailable(Path config, IOException cause) {
        String name = String.valueOf(config.getFileName()).replaceFirst("\\.[^.]*$", "");
        return Json.object().put("quorum", name).put("healthy", false).put("error", Failure.sentence(cause));
    }

    private static ArrayNode queryAll(List<Path> files) throws InterruptedException {
        ArrayNode all = Json.array();
        for (Path file : files) {
            try (QmpClient client =
                    MonitorOption.of(ServerConfig.read(file)).connect(LIST_TIMEOUT, new QmpClient.Listener() {})) {
                client.execute("quorum-status", Json.object(), LIST_TIMEOUT).forEach(all::add);
            } catch (IOException e) {
                all.add(unavailable(file, e));
            }
        }
        return all;
    }

    private ArrayNode await(Task.Work<ArrayNode> query) throws IOException, InterruptedException {
        long least = Long.MAX_VALUE;
        long progressNanos = Time.nanos();
        while (wait && Time.since(progressNanos).compareTo(STALL_LIMIT) < 0) {
            try {
                ArrayNode quorums = query.run();
                if (areHealthy(quorums)) {
                    return quorums;
                }
                long left = quorums.findValues("outdated-bytes").stream()
                        .mapToLong(JsonNode::asLong)
                        .sum();
                // A rise shows a child that has only now been opened, or that keeps missing writes.
                progressNanos = left < least ? Time.nanos() : progressNanos;
                least = left;
            } catch (QmpException _) {
                // The quorum is not being served yet. The last query reports why.
            }
            Time.sleep(POLL_INTERVAL);
        }
        return query.run();
    }

    private static boolean areHealthy(ArrayNode quorums) {
        return quorums.valueStream().allMatch(QuorumCommand::isHealthy);
    }

    private int print(ArrayNode quorums) {
        System.out.println(
                arguments.isJson()
                        ? Json.text(quorums)
                        : quorums.valueStream().map(StatusCommand::text).collect(Collectors.joining("\n\n")));
        return QuorumCommand.exitStatus(areHealthy(quorums));
    }

    private static String text(JsonNode quorum) {
        return quorum.has("error")
                ? "Quorum %s: unavailable%n%s"
                        .formatted(
                                quorum.path("quorum").asString(),
                                quorum.path("error").asString())
                : QuorumText.status(quorum);
    }
}
