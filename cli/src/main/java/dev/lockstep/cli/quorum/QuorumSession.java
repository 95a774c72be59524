package dev.lockstep.cli.quorum;

import dev.lockstep.backup.Interruption;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Options;
import dev.lockstep.cli.common.CalledAs;
import dev.lockstep.cli.common.CopyProgress;
import dev.lockstep.cli.common.MonitorClientOptions;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.control.Daemon;
import dev.lockstep.image.KeyValues;
import dev.lockstep.image.QuorumName;
import dev.lockstep.image.QuorumTree;
import dev.lockstep.metrics.Queries;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.qmp.QmpServer;
import java.io.Closeable;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.InstantSource;
import java.util.List;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// Runs monitor commands on a quorum. A stopped quorum is opened by a daemon inside this process, so that it is served
/// by the same commands as a running one.
///
/// @param node the quorum's node name; null for the server's only one
/// @param isLocal whether the monitor is in this process
/// @param named null unless the quorum has a name
record QuorumSession(
        Queries monitor,
        Closeable connection,
        @Nullable String node,
        boolean isLocal,
        @Nullable NamedChildren named) implements Closeable {
    private static final long POLL_MILLIS_MAX = 50;

    /// @param config the server's configuration, if that is known
    static QuorumSession of(QmpClient client, @Nullable String node, @Nullable ServerConfig config) {
        Queries monitor =
                (command, arguments) -> client.execute(command, arguments, MonitorClientOptions.ANSWER_TIMEOUT);
        NamedChildren named = config != null && config.isOfQuorum() ? new NamedChildren(config, monitor) : null;
        return new QuorumSession(monitor, client::close, node, false, named);
    }

    /// Opens a quorum without its automatic repairs.
    ///
    /// @param objects the values of `--object`
    static QuorumSession open(QuorumTree quorum, List<String> objects, boolean readOnly, @Nullable String prefer)
            throws IOException, InterruptedException {
        QmpServer server = new QmpServer(CalledAs.PROCESS.qmpVersion(), InstantSource.system());
        Daemon daemon = new Daemon(server);
        Closeable both = () -> {
            try (server) {
                daemon.close();
            }
        };
        try {
            for (String object : objects) {
                daemon.execute("object-add", KeyValues.parse(object, "qom-type"));
            }
            Options passive = QuorumTree.withoutRepairs(quorum.options()).with("read-only", readOnly ? "on" : "off");
            Node opened = daemon.open(prefer == null ? passive : passive.with("prefer", prefer));
            // The reported name keeps the repairs that the user gave.
            daemon.describe(opened, quorum.options());
            return new QuorumSession(server::execute, both, opened.name(), true, null);
        } catch (IOException | InterruptedException | RuntimeException e) {
            try (both) {
                throw e;
            }
        }
    }

    /// Returns the status of the selected quorums, of which there is at least one.
    ArrayNode quorums() throws IOException, InterruptedException {
        ArrayNode selected = Json.array();
        monitor.execute("quorum-status", Json.object())
                .valueStream()
                .filter(quorum ->
                        node == null || node.equals(quorum.path("node-name").asString()))
                .forEach(selected::add);
        if (selected.isEmpty()) {
            throw new IOException("the server has no quorum" + (node == null ? "" : " with the node name " + node));
        }
        return selected;
    }

    private JsonNode quorum() throws IOException, InterruptedException {
        ArrayNode quorums = quorums();
        if (quorums.size() > 1) {
            throw new UsageError("the server has several quorums; pass --node with one of "
                    + quorums.valueStream()
                            .map(each -> each.path("node-name").asString())
                            .collect(Collectors.joining(", ")));
        }
        return quorums.path(0);
    }

    /// Returns the server's name for a child, which is given as the status shows it, by its node, or by a path.
    String child(String given) throws IOException, InterruptedException {
        for (JsonNode child : quorum().path("children")) {
            String name = child.path("filename").asString();
            if (given.equals(name) || given.equals(child.path("node-name").asString())) {
                return name;
            }
        }
        return path(given);
    }

    /// Returns whether the quorum has a child with a result of [#child].
    boolean hasChild(String name) throws IOException, InterruptedException {
        return quorum().path("children")
                .valueStream()
                .anyMatch(it -> QuorumName.isSameChild(it.path("filename").asString(), name));
    }

    /// Returns a file name that is independent of the server's working directory.
    String path(String name) throws IOException, InterruptedException {
        if (named != null) {
            return named.label(name, quorum());
        }
        return isLocal || ImageName.hasProtocol(name)
                ? name
                : Path.of(name).toAbsolutePath().toString();
    }

    /// Makes a new child available to the server of a named quorum.
    void prepare(String child) throws IOException, InterruptedException {
        if (named != null) {
            named.prepare(child, quorum().path("size").asLong());
        }
    }

    /// Opens a named quorum again with a child's data, if it does not start, has diverged, or has rejected that child.
    void resolveSplitBrain(String preferred) throws IOException, InterruptedException {
        if (named != null && !named.isServedWith(preferred)) {
            JsonNode _ = monitor.execute(
                    "quorum-prefer",
                    Json.object().put("child", named.parse(preferred).toString()));
        }
    }

    /// Runs a job to its end, and returns the quorum's status. An interrupt cancels the job.
    JsonNode runJob(String command, ObjectNode arguments, boolean showsProgress)
            throws IOException, InterruptedException {
        String id = command + "-" + ProcessHandle.current().pid();
        arguments.put("job-id", id).put("node-name", quorum().path("node-name").asString());
        AtomicLong percent = new AtomicLong();
        Interruption.shield(() -> monitor.execute(command, arguments));
        try (CopyProgress bar = CopyProgress.start(showsProgress ? CopyProgress.BAR : null, percent::get, 100)) {
            JsonNode job = awaitAndDismiss(id, percent);
            if (job.has("error")) {
                String error = job.path("error").asString();
                boolean mayContinue = command.equals("quorum-replace") && error.equals("Operation canceled");
                throw new IOException(
                        mayContinue ? error + ". If the server has stopped, its next start continues the copy" : error);
            }
            bar.complete();
        } catch (InterruptedException e) {
            // A job that has succeeded meanwhile has changed the quorum, so its result is still reported.
            if (cancel(id).has("error")) {
                throw e;
            }
        }
        return quorum();
    }

    private JsonNode cancel(String id) throws IOException, InterruptedException {
        try {
            JsonNode _ = monitor.execute("job-cancel", Json.object().put("id", id));
        } catch (QmpException _) {
            // The job is already ending.
        }
        return awaitAndDismiss(id, new AtomicLong());
    }

    private JsonNode awaitAndDismiss(String id, AtomicLong percent) throws IOException, InterruptedException {
        for (long pauseMillis = 1; ; pauseMillis = Math.min(2 * pauseMillis, POLL_MILLIS_MAX)) {
            JsonNode job = monitor.execute("query-jobs", Json.object())
                    .valueStream()
                    .filter(each -> each.path("id").asString().equals(id))
                    .findFirst()
                    .orElseThrow(() -> new IOException(
                            "the job %s was dismissed; `lockstep quorum status` shows its outcome".formatted(id)));
            if (job.path("status").asString().equals("concluded")) {
                JsonNode _ = monitor.execute("job-dismiss", Json.object().put("id", id));
                return job;
            }
            percent.set(100
                    * job.path("current-progress").asLong()
                    / Math.max(1, job.path("total-progress").asLong()));
            Thread.sleep(Duration.ofMillis(pauseMillis));
        }
    }

    @Override
    public void close() throws IOException {
        try (connection) {
            if (named != null) {
                named.close();
            }
        }
    }
}
