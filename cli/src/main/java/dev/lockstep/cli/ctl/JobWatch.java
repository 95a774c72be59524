package dev.lockstep.cli.ctl;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.block.text.Sizes;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.qmp.Event;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/// `lockstep ctl job watch`: prints a line for each percent of a job's progress, until the job ends
/// or waits for a command.
final class JobWatch implements QmpClient.Listener {
    private static final Duration ANSWER_TIMEOUT = Duration.ofMinutes(1);
    private static final Set<String> WORKING = Set.of("created", "running", "paused", "standby", "waiting", "aborting");
    private static final String DISMISSED =
            "A job is removed when it ends, unless it was started with auto-dismiss=off";
    private static final int PERCENT = 100;
    private static final int MINUTE = 60;

    private final BlockingQueue<Event> ends = new LinkedBlockingQueue<>();
    private String lastPrinted = "";
    private long before = -1;
    private long beforeNanos;

    @Override
    public void event(Event event) {
        if (event.name().equals("BLOCK_JOB_COMPLETED") || event.name().equals("BLOCK_JOB_CANCELLED")) {
            ends.add(event);
        }
    }

    /// Follows a job.
    ///
    /// @param wanted the job ID, or null if there is only one job
    /// @throws IOException if the job does not exist, fails or is cancelled
    void run(QmpClient client, @Nullable String wanted) throws IOException, InterruptedException {
        String id = wanted == null ? only(client) : wanted;
        JsonNode job = find(client, id);
        if (job == null) {
            throw new IOException("there is no job '%s'. %s".formatted(id, DISMISSED));
        }
        Event end = null;
        while (end == null && job != null && WORKING.contains(job.path("status").asText())) {
            print(job);
            end = end(id, 1);
            job = end == null ? find(client, id) : job;
        }
        // A job that was dismissed has already sent its completion event.
        end = end == null ? end(id, 0) : end;
        if (end != null) {
            printEnd(id, end.name(), end.data().path("error").asText());
            return;
        }
        String status = job == null ? "null" : job.path("status").asText();
        switch (status) {
            case "ready" -> print(id, "is ready: to complete it, run 'lockstep ctl job-complete id=%s'".formatted(id));
            case "pending" -> print(id, "waits for 'lockstep ctl job-finalize id=%s'".formatted(id));
            case "concluded" ->
                printEnd(id, "", job == null ? "" : job.path("error").asText());
            default -> print(id, "has finished");
        }
    }

    /// Waits up to `seconds` for the job's completion event. Returns null on timeout.
    private @Nullable Event end(String id, long seconds) throws InterruptedException {
        Event end = ends.poll(seconds, TimeUnit.SECONDS);
        while (end != null && !end.data().path("device").asText().equals(id)) {
            end = ends.poll();
        }
        return end;
    }

    private void printEnd(String id, String event, String error) throws IOException {
        if (!error.isEmpty()) {
            throw new IOException("job '%s' has failed: %s".formatted(id, error));
        }
        if (event.equals("BLOCK_JOB_CANCELLED")) {
            throw new IOException("job '%s' was cancelled".formatted(id));
        }
        print(id, "has completed");
    }

    private void print(String id, String text) {
        System.out.println(id + " " + text);
    }

    private static String only(QmpClient client) throws IOException, InterruptedException {
        List<String> ids = new ArrayList<>();
        jobs(client).forEach(job -> ids.add(job.path("id").asText()));
        if (ids.isEmpty()) {
            throw new IOException("there is no job. " + DISMISSED);
        }
        if (ids.size() > 1) {
            throw new UsageError("there are several jobs; name one of: " + String.join(", ", ids));
        }
        return ids.getFirst();
    }

    private static JsonNode jobs(QmpClient client) throws IOException, InterruptedException {
        return client.execute("query-jobs", Json.object(), ANSWER_TIMEOUT);
    }

    private static @Nullable JsonNode find(QmpClient client, String id) throws IOException, InterruptedException {
        for (JsonNode job : jobs(client)) {
            if (job.path("id").asText().equals(id)) {
                return job;
            }
        }
        return null;
    }

    /// Prints a line such as `monday: backup running, 42 %, 4.2 GiB of 10 GiB, 210 MiB/s, 0:28
    /// left`, if the status or the percentage has changed.
    private void print(JsonNode job) {
        long done = job.path("current-progress").asLong();
        long total = job.path("total-progress").asLong();
        String state = "%s: %s %s, %d %%"
                .formatted(
                        job.path("id").asText(),
                        job.path("type").asText(),
                        job.path("status").asText(),
                        PERCENT * done / Math.max(1, total));
        if (!state.equals(lastPrinted)) {
            String amount = "%s of %s".formatted(Sizes.human(done), Sizes.human(total));
            System.out.println(state + ", " + amount + rateAndTimeLeft(done, total));
            lastPrinted = state;
        }
    }

    /// Returns the rate since the last line, and the time left at that rate.
    private String rateAndTimeLeft(long done, long total) {
        long now = System.nanoTime();
        long rate = before < 0 ? 0 : (long) ((done - before) * 1e9 / (now - beforeNanos));
        before = done;
        beforeNanos = now;
        long left = (total - done) / Math.max(1, rate);
        return rate <= 0 ? "" : ", %s/s, %d:%02d left".formatted(Sizes.human(rate), left / MINUTE, left % MINUTE);
    }
}
