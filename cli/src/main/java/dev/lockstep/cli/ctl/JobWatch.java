package dev.lockstep.cli.ctl;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.img.Sizes;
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

/// `lockstep ctl job watch`: tells how far a job is, a line each further percent, until it waits
/// for somebody or has ended.
final class JobWatch implements QmpClient.Listener {
    private static final Duration ANSWER_TIMEOUT = Duration.ofMinutes(1);
    private static final Set<String> WORKING = Set.of("created", "running", "paused", "standby", "waiting", "aborting");
    private static final int PERCENT = 100;
    private static final int MINUTE = 60;

    private final BlockingQueue<Event> ends = new LinkedBlockingQueue<>();
    private String told = "";
    private long before = -1;
    private long beforeNanos;

    @Override
    public void event(Event event) {
        if (event.name().equals("BLOCK_JOB_COMPLETED") || event.name().equals("BLOCK_JOB_CANCELLED")) {
            ends.add(event);
        }
    }

    /// Watches.
    ///
    /// @param wanted the job; null for the only one
    void run(QmpClient client, @Nullable String wanted) throws IOException, InterruptedException {
        String id = wanted == null ? only(client) : wanted;
        JsonNode job = find(client, id);
        if (job == null) {
            throw new UsageError("there is no job '%s'".formatted(id));
        }
        Event end = null;
        while (end == null && job != null && WORKING.contains(job.path("status").asText())) {
            tell(job);
            end = end(id, 1);
            job = end == null ? find(client, id) : job;
        }
        // A job that is forgotten has told of its end before.
        end = end == null ? end(id, 0) : end;
        if (end != null) {
            tellEnd(id, end.name(), end.data().path("error").asText());
            return;
        }
        String status = job == null ? "null" : job.path("status").asText();
        switch (status) {
            case "ready" -> tell(id, "is ready: 'lockstep ctl job-complete id=%s' ends it".formatted(id));
            case "pending" -> tell(id, "waits for 'lockstep ctl job-finalize id=%s'".formatted(id));
            case "concluded" ->
                tellEnd(id, "", job == null ? "" : job.path("error").asText());
            default -> tell(id, "has ended");
        }
    }

    /// What a job told of its end, if it does within that time.
    private @Nullable Event end(String id, long seconds) throws InterruptedException {
        Event end = ends.poll(seconds, TimeUnit.SECONDS);
        while (end != null && !end.data().path("device").asText().equals(id)) {
            end = ends.poll();
        }
        return end;
    }

    private void tellEnd(String id, String event, String error) throws IOException {
        if (!error.isEmpty()) {
            throw new IOException("job '%s' has failed: %s".formatted(id, error));
        }
        tell(id, event.equals("BLOCK_JOB_CANCELLED") ? "was cancelled" : "has ended");
    }

    private void tell(String id, String text) {
        System.out.println(id + " " + text);
    }

    private static String only(QmpClient client) throws IOException, InterruptedException {
        List<String> ids = new ArrayList<>();
        jobs(client).forEach(job -> ids.add(job.path("id").asText()));
        if (ids.size() != 1) {
            throw new UsageError(ids.isEmpty() ? "there is no job" : "say which job: " + String.join(", ", ids));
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

    /// `monday: backup running, 42 %, 4.2 GiB of 10 GiB, 210 MiB/s, 0:28 left`, if that is news.
    private void tell(JsonNode job) {
        long done = job.path("current-progress").asLong();
        long total = job.path("total-progress").asLong();
        String state = "%s: %s %s, %d %%"
                .formatted(
                        job.path("id").asText(),
                        job.path("type").asText(),
                        job.path("status").asText(),
                        PERCENT * done / Math.max(1, total));
        if (!state.equals(told)) {
            String amount = "%s of %s".formatted(Sizes.human(done), Sizes.human(total));
            System.out.println(state + ", " + amount + pace(done, total));
            told = state;
        }
    }

    /// How fast it was since the last line, and how long the rest takes like that.
    private String pace(long done, long total) {
        long now = System.nanoTime();
        long rate = before < 0 ? 0 : (long) ((done - before) * 1e9 / (now - beforeNanos));
        before = done;
        beforeNanos = now;
        long left = (total - done) / Math.max(1, rate);
        return rate <= 0 ? "" : ", %s/s, %d:%02d left".formatted(Sizes.human(rate), left / MINUTE, left % MINUTE);
    }
}
