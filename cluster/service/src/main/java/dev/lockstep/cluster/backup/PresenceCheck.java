package dev.lockstep.cluster.backup;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.Verifier;
import dev.lockstep.cluster.schedule.BackupHealth;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.ScheduledRun;
import dev.lockstep.cluster.snapshot.SnapshotHost;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;

/// Looks whether the last backups are still there, by the manifests and the lengths of the images. The planner runs it.
/// Not thread-safe.
final class PresenceCheck {
    /// Requests to S3 cost money. A directory is checked at every call.
    private static final Duration S3_INTERVAL = Duration.ofMinutes(5);

    private record Pass(Task<?> task, Deadline next) {}

    private final SnapshotHost host;
    private final Destinations destinations;
    private final LocationWatch watch;

    /// The last pass of each schedule. A location that hangs delays no other.
    private final Map<Schedule, Pass> passes = new HashMap<>();

    PresenceCheck(SnapshotHost host, Destinations destinations, LocationWatch watch) {
        this.watch = watch;
        this.host = host;
        this.destinations = destinations;
    }

    /// Starts the checks that are due, and reports the locations that hang. It does not wait for a repository.
    void start(List<ScheduledRun> completed) throws IOException, InterruptedException {
        passes.values().removeIf(it -> it.task().isDone() && it.next().hasPassed());
        for (Schedule schedule :
                completed.stream().map(ScheduledRun::schedule).distinct().toList()) {
            boolean isS3 = Location.isS3(schedule.location());
            String silence = watch.silence(schedule.location()).orElse(null);
            for (ScheduledRun run : completed) {
                if (silence != null
                        && run.schedule().equals(schedule)
                        && run.health().absence() == null) {
                    run.update(it -> it.found(it.goodMs(), silence));
                }
            }
            passes.computeIfAbsent(
                    schedule,
                    _ -> new Pass(
                            Task.onDisk(() -> {
                                for (ScheduledRun run : completed) {
                                    if (run.schedule().equals(schedule)) {
                                        check(run);
                                    }
                                }
                                return true;
                            }),
                            Deadline.after(isS3 ? S3_INTERVAL : Duration.ZERO)));
        }
    }

    private void check(ScheduledRun run) throws IOException, InterruptedException {
        BackupHealth before = run.health();
        BackupHealth after = inspect(run, before);
        if (!after.equals(before)) {
            run.update(_ -> after);
        }
    }

    private BackupHealth inspect(ScheduledRun run, BackupHealth health) throws InterruptedException {
        try (Repository repository =
                Repository.inspect(destinations.of(run.schedule()).locate(run.subject()))) {
            OwnBackups own =
                    OwnBackups.of(repository.manifest(), host.store().view().catalog(), run.subject());
            Verifier verifier = new Verifier(repository, Verifier.Depth.LENGTH);
            List<Integer> damaged = health.damage().backups();
            Set<Integer> unusable = new HashSet<>(damaged);
            String absence = own.list().isEmpty() || own.newestMsExcept(Set.of()) < health.newestMs()
                    ? "the last one is no longer in " + run.schedule().location()
                    : null;
            for (Manifest.Backup backup : own.list().reversed()) {
                if (!damaged.contains(backup.id())) {
                    String cause = OwnBackups.damage(verifier, backup);
                    if (cause == null) {
                        break;
                    }
                    unusable.add(backup.id());
                    absence = Objects.requireNonNullElse(
                            absence, "backup %d cannot be restored: %s".formatted(backup.id(), cause));
                }
            }
            return own.withoutRemoved(health).found(own.newestMsExcept(unusable), absence);
        } catch (IOException e) {
            return health.found(0, "%s cannot find them: %s".formatted(host.name(), e.getMessage()));
        }
    }
}
