package dev.lockstep.cli.ctl;

import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cli.common.JobProgress;
import dev.lockstep.cli.common.Timestamps;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.qmp.Event;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.MissingNode;
import tools.jackson.databind.node.ObjectNode;

/// `lockstep ctl job watch`: prints a line for each percent of a job's progress, until the job ends
/// or waits for a command. It also awaits the result of the commands that complete a job.
final class JobWatch implements QmpClient.Listener {
    private static final Duration ANSWER_TIMEOUT = Duration.ofMinutes(5);
    private static final String FINALIZE = "waits for `lockstep ctl job-finalize id=%s`";
    private static final Set<String> ENDS = Set.of("BLOCK_JOB_COMPLETED", "BLOCK_JOB_CANCELLED");
    private static final String DISMISSED =
            "A job is removed when it ends, unless it was started with auto-dismiss=off";

    private final BlockingQueue<Event> ends = new LinkedBlockingQueue<>();
    private final JobProgress progress = new JobProgress();

    @Override
    public void event(Event event) {
        if (ENDS.contains(event.name())) {
            ends.add(event);
        }
    }

    /// Runs a QMP command. If it completes a job, waits for the result, which QMP's reply precedes.
    ///
    /// @throws IOException if the command or that job fails
    JsonNode execute(QmpClient client, String command, ObjectNode arguments) throws IOException, InterruptedException {
        String id = arguments.path(arguments.has("id") ? "id" : "device").asString("");
        boolean finalizes = command.equals("job-finalize") || command.equals("block-job-finalize");
        boolean completes = switch (command) {
            case "job-complete", "block-job-complete" -> true;
            case "block-job-cancel" ->
                !arguments.path("force").asBoolean(false)
                        && details(client, id).path("ready").asBoolean();
            default -> finalizes;
        };
        JsonNode answer = client.execute(command, arguments, ANSWER_TIMEOUT);
        boolean wasPaused = false;
        while (completes && !hasSucceeded(id, find(client, id), 1)) {
            JsonNode job = details(client, id);
            if (!finalizes && needsFinalize(job)) {
                System.err.println(id + " " + FINALIZE.formatted(ShellWords.quoted(id)));
                break;
            } else if (job.path("paused").asBoolean() && wasPaused) {
                // QEMU also pauses a job briefly for each drain.
                throw new IOException(
                        "job '%s' has not completed: it is paused (I/O status: %s). Run `lockstep ctl job-resume id=%s`"
                                .formatted(id, job.path("io-status").asString(), ShellWords.quoted(id)));
            }
            wasPaused = job.path("paused").asBoolean();
        }
        return answer;
    }

    /// Follows a job, or reports the result of one that has been removed.
    ///
    /// @param wanted the job ID, or null if there is only one job
    /// @throws IOException if the job does not exist, fails or is cancelled
    void run(QmpClient client, @Nullable String wanted) throws IOException, InterruptedException {
        String id = wanted == null ? only(client) : wanted;
        JsonNode job = find(client, id);
        if (job.isMissingNode()) {
            JsonNode end = lastEnd(client, id);
            requireSuccess(id, end.path("event").asString(), end.path("data"));
            print(
                    id,
                    "has completed earlier, at "
                            + Timestamps.format(Instant.ofEpochSecond(
                                    end.at("/timestamp/seconds").asLong())));
            return;
        }
        for (; !hasSucceeded(id, job, 0); job = find(client, id)) {
            String status = job.path("status").asString();
            if (status.equals("ready")) {
                print(
                        id,
                        ("is ready: to switch to its target, run `lockstep ctl job-complete id=%1$s`."
                                        + " To keep using its source, run `lockstep ctl block-job-cancel device=%1$s`")
                                .formatted(ShellWords.quoted(id)));
                return;
            } else if (status.equals("pending") && needsFinalize(details(client, id))) {
                print(id, FINALIZE.formatted(ShellWords.quoted(id)));
                return;
            }
            progress.print(job);
            if (hasSucceeded(id, job, 1)) {
                break;
            }
        }
        print(id, "has completed");
    }

    private static boolean needsFinalize(JsonNode details) {
        return details.path("status").asString().equals("pending")
                && !details.path("auto-finalize").asBoolean();
    }

    /// Waits up to `seconds` for the end of a job that has just been queried.
    ///
    /// @throws IOException if it has ended without success
    private boolean hasSucceeded(String id, JsonNode job, long seconds) throws IOException, InterruptedException {
        Event end = end(id, seconds);
        if (end != null) {
            requireSuccess(id, end.name(), end.data());
        } else if (job.isMissingNode()) {
            throw new IOException("job '%s' was removed, and its result is unknown".formatted(id));
        } else if (job.path("status").asString().equals("concluded")) {
            requireSuccess(id, "", job);
        } else {
            return false;
        }
        return true;
    }

    /// Returns the completion event that the server has retained of the last job with an ID, or with any if it is null.
    private static JsonNode lastEnd(QmpClient client, @Nullable String id) throws IOException, InterruptedException {
        JsonNode last = null;
        try {
            for (JsonNode event : client.execute("query-recent-events", Json.object(), ANSWER_TIMEOUT)) {
                JsonNode data = event.path("data");
                if (ENDS.contains(event.path("event").asString())
                        && (id == null || data.path("device").asString().equals(id))) {
                    last = event;
                } else if (data.path("status").asString().equals("created")
                        && data.path("id").asString().equals(id)) {
                    last = null;
                }
            }
        } catch (QmpException _) {
            // QEMU retains no events.
        }
        if (last == null) {
            throw new IOException("there is no job%s. %s".formatted(id == null ? "" : " '" + id + "'", DISMISSED));
        }
        return last;
    }

    /// Waits up to `seconds` for the job's completion event. Returns null on timeout.
    private @Nullable Event end(String id, long seconds) throws InterruptedException {
        Event end = ends.poll(seconds, TimeUnit.SECONDS);
        while (end != null && !end.data().path("device").asString().equals(id)) {
            end = ends.poll();
        }
        return end;
    }

    private static void requireSuccess(String id, String event, JsonNode result) throws IOException {
        String error = result.path("error").asString();
        if (!error.isEmpty()) {
            throw new IOException("job '%s' has failed: %s".formatted(id, error));
        }
        if (event.equals("BLOCK_JOB_CANCELLED")) {
            throw new IOException("job '%s' was cancelled".formatted(id));
        }
    }

    private void print(String id, String text) {
        System.out.println(id + " " + text);
    }

    private static String only(QmpClient client) throws IOException, InterruptedException {
        List<String> ids = new ArrayList<>();
        jobs(client).forEach(job -> ids.add(job.path("id").asString()));
        if (ids.isEmpty()) {
            return lastEnd(client, null).at("/data/device").asString();
        }
        if (ids.size() > 1) {
            throw new UsageError("there are several jobs; name one of: " + String.join(", ", ids));
        }
        return ids.getFirst();
    }

    private static JsonNode jobs(QmpClient client) throws IOException, InterruptedException {
        return client.execute("query-jobs", Json.object(), ANSWER_TIMEOUT);
    }

    private static JsonNode find(QmpClient client, String id) throws IOException, InterruptedException {
        return select(jobs(client), "id", id);
    }

    private static JsonNode details(QmpClient client, String id) throws IOException, InterruptedException {
        return select(client.execute("query-block-jobs", Json.object(), ANSWER_TIMEOUT), "device", id);
    }

    private static JsonNode select(JsonNode jobs, String key, String id) {
        return jobs.valueStream()
                .filter(job -> job.path(key).asString().equals(id))
                .findFirst()
                .orElse(MissingNode.getInstance());
    }
}
