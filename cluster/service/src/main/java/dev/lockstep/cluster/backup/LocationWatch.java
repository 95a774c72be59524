package dev.lockstep.cluster.backup;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.Repository;
import dev.lockstep.cluster.schedule.ScheduledRun;
import dev.lockstep.cluster.schedule.Scheduler;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import org.jspecify.annotations.Nullable;

/// Detects directories that have stopped responding, as a hard NFS mount does, and keeps them from holding up runs.
/// Requests to S3 have time-outs of their own. Thread-safe.
final class LocationWatch {
    private static final Duration INTERVAL = Duration.ofSeconds(5);

    /// The silence after which a location is reported, and no run begins.
    private static final Duration REPORT_TIMEOUT = Duration.ofSeconds(30);

    /// The silence after which a run is abandoned. Hours of copying outlast the restart of a file server.
    private static final Duration ABANDON_TIMEOUT = Duration.ofMinutes(10);

    private record Probe(Task<?> task, long startNanos) {
        boolean endsWithin(Duration timeout) throws InterruptedException {
            return task.isDone() || task.join(timeout.minus(Time.since(startNanos)));
        }
    }

    private final String host;

    /// By location. Callers share a probe, so that repeated runs do not leave more and more blocked threads.
    private final Map<String, Probe> probes = new ConcurrentHashMap<>();

    LocationWatch(String host) {
        this.host = host;
    }

    private Probe probe(String location) {
        probes.values().removeIf(it -> it.task().isDone());
        return probes.computeIfAbsent(
                location,
                _ -> new Probe(
                        Task.onDisk(() -> Location.isS3(location) || Repository.exists(Location.parse(location, null))),
                        Time.nanos()));
    }

    /// Returns a warning if a location has not responded for some time, without waiting.
    Optional<String> silence(String location) {
        return Time.since(probe(location).startNanos()).compareTo(REPORT_TIMEOUT) < 0
                ? Optional.empty()
                : Optional.of(describe(location));
    }

    /// Waits a limited time for any response of a location, which may be an error.
    void requireResponse(String location) throws IOException, InterruptedException {
        if (!probe(location).endsWithin(REPORT_TIMEOUT)) {
            throw new IOException(describe(location));
        }
    }

    private String describe(String location) {
        return "%s does not respond to %s; check its file server and its mount, or set the schedule with another --repo"
                .formatted(location, host);
    }

    /// Returns a job that ends after an interrupt or a long silence, even if its thread is blocked in the repository.
    Scheduler.Job guard(Scheduler.Job job) {
        return run -> {
            requireResponse(run.schedule().location());
            Task<Instant> work = Task.onDisk(() -> job.run(run));
            try {
                while (!work.join(INTERVAL)) {
                    awaitResponse(run);
                }
                return work.await();
            } finally {
                if (!work.isDone()) {
                    // An interrupt closes the thread's file, and so can block too.
                    Task<?> _ = Task.onDisk(() -> {
                        work.interrupt();
                        return true;
                    });
                    boolean _ = work.join(INTERVAL);
                }
            }
        };
    }

    private void awaitResponse(ScheduledRun run) throws IOException, InterruptedException {
        Probe probe = probe(run.schedule().location());
        if (!probe.endsWithin(REPORT_TIMEOUT)) {
            String warning = describe(run.schedule().location());
            replaceAbsence(run, null, warning);
            boolean responds = probe.endsWithin(ABANDON_TIMEOUT);
            replaceAbsence(run, warning, null);
            if (!responds) {
                throw new IOException(warning);
            }
        }
    }

    private static void replaceAbsence(ScheduledRun run, @Nullable String old, @Nullable String next)
            throws IOException, InterruptedException {
        run.update(it -> Objects.equals(it.absence(), old) ? it.found(it.goodMs(), next) : it);
    }
}
