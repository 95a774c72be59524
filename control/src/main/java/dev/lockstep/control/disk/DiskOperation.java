package dev.lockstep.control.disk;

import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.block.text.ShellWords;
import dev.lockstep.control.job.JobCommands;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The state of an operation on a disk, and the control of its job. It outlives the client that started it.
final class DiskOperation implements BlankCheck.Observer {
    private static final Duration POLL_INTERVAL = Duration.ofMillis(20);
    private static final AtomicLong COUNT = new AtomicLong();

    private final DiskServer server;
    private final DiskRequest request;
    private final String type;
    private final String id;

    /// Confined to the operation's thread until `isRunning` is cleared.
    private final ObjectNode result = Json.object();

    private volatile boolean isRunning = true;
    private volatile boolean isCancelled;
    private volatile long speed;

    /// The progress of a long check of the target, until the job starts.
    private volatile @Nullable String checking;

    DiskOperation(DiskServer server, DiskRequest request) {
        this.server = server;
        this.request = request;
        type = JobCommands.name(request.type());
        id = "disk-%s-%d".formatted(type, COUNT.incrementAndGet());
        speed = request.speed();
    }

    void run(Task.Action steps) {
        try {
            steps.run();
        } catch (IOException | InterruptedException | RuntimeException | Error e) {
            String cause = e instanceof IOException known ? FileErrors.describe(known) : e.toString();
            result.put("error", "cannot %s '%s': %s".formatted(type, request.disk(), cause));
            LoggerFactory.getLogger("lockstep.daemon")
                    .warn("{}", result.path("error").asString());
        } finally {
            isRunning = false;
        }
    }

    /// Adopts the rate limit of a repeated request, and rejects any other request.
    ObjectNode join(DiskRequest asked) throws IOException {
        if (!asked.repeats(request)) {
            throw new QmpException(
                    "'%s' is busy with another %s. Wait for it, or run `lockstep ctl disk-cancel disk=%s`"
                            .formatted(asked.disk(), type, ShellWords.quoted(asked.disk())));
        }
        speed = asked.speed();
        return report();
    }

    boolean isRunning() {
        return isRunning;
    }

    void cancel() {
        isCancelled = true;
    }

    void checkCancelled() throws IOException {
        if (isCancelled) {
            throw new IOException("the operation was cancelled");
        }
    }

    @Override
    public void beforeRead() throws IOException {
        checkCancelled();
    }

    @Override
    public void report(String progress) {
        checking = progress;
    }

    void note(String text) {
        result.withArrayProperty("notes").add(text);
    }

    void addDeletable(String file) {
        result.withArrayProperty("deletable").add(file);
    }

    ObjectNode report() {
        boolean running = isRunning;
        ObjectNode report = running ? Json.object() : result.deepCopy();
        String progress = checking;
        if (running && progress != null) {
            report.put("checking", progress);
        }
        return report.put("id", id).put("type", type).put("running", running);
    }

    /// Runs a job to its end.
    ///
    /// @param beforeSwitch runs when the job is ready; its failure cancels the job
    void runJob(String command, Map<String, ?> arguments, Task.Action beforeSwitch)
            throws IOException, InterruptedException {
        checkCancelled();
        checking = null;
        long limit = speed;
        List<String> before = images();
        server.monitor()
                .execute(
                        command,
                        Json.of(arguments).put("job-id", id).put("speed", limit).put("auto-dismiss", false));
        IOException failure = null;
        boolean isPrepared = false;
        long firstPassBytes = Long.MAX_VALUE;
        JsonNode job = job();
        for (; !job.path("status").asString().equals("concluded"); job = job()) {
            firstPassBytes = Math.min(
                    firstPassBytes,
                    job.path("len").asLong() > 0 ? job.path("len").asLong() : Long.MAX_VALUE);
            if (isCancelled || failure != null) {
                send("job-cancel", Map.of("id", id));
            } else if (limit != speed) {
                limit = speed;
                send("block-job-set-speed", Map.of("device", id, "speed", limit));
            } else if (job.path("ready").asBoolean() && !isPrepared) {
                try {
                    beforeSwitch.run();
                    isPrepared = true;
                    // The reply may wait for a target that hangs, and the operation must stay cancellable.
                    Thread.ofVirtual().start(() -> send("job-complete", Map.of("id", id)));
                } catch (IOException e) {
                    failure = new IOException(FileErrors.describe(e), e);
                }
            } else if (!isPrepared && job.path("offset").asLong() > firstPassBytes) {
                // The job then converges even if the guest writes faster than the job copies.
                send("block-job-change", Map.of("id", id, "type", "mirror", "copy-mode", "write-blocking"));
            }
            Thread.sleep(POLL_INTERVAL);
        }
        send("job-dismiss", Map.of("id", id));
        if (job.has("error")) {
            checkCancelled();
            throw failure != null
                    ? failure
                    : new IOException(job.path("error").asString()
                            + ". The disk stays where it was; correct the cause, and repeat the command");
        } else if (images().equals(before)) {
            // `block-job-cancel` ends a ready job without an error.
            throw new IOException("another client has cancelled the job. Repeat the command");
        }
    }

    private List<String> images() throws IOException {
        return server.chain(request.disk()).stream().map(server::name).toList();
    }

    private JsonNode job() throws IOException, InterruptedException {
        return server.execute("query-block-jobs", Map.of())
                .valueStream()
                .filter(job -> job.path("device").asString().equals(id))
                .findFirst()
                .orElseThrow(() -> new IOException("another client has dismissed the job. Repeat the command"));
    }

    private void send(String command, Map<String, ?> arguments) {
        try {
            server.execute(command, arguments);
        } catch (IOException | InterruptedException _) {
            // The job is ending, and its status has the outcome.
        }
    }
}
