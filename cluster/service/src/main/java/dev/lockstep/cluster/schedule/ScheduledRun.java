package dev.lockstep.cluster.schedule;

import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.schedule.ScheduleIndex.Assignment;
import java.io.IOException;
import java.time.Instant;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.UnaryOperator;

/// One run of a schedule on a volume or a guest, as its job sees it. Thread-safe.
public final class ScheduledRun {
    private final CatalogStore store;
    private final Assignment task;
    private final RunRecord begun;
    private final List<Runnable> releases = new CopyOnWriteArrayList<>();

    /// @param begun the record with this run's claim, or without any for work between two runs
    ScheduledRun(CatalogStore store, Assignment task, RunRecord begun) {
        this.store = store;
        this.task = task;
        this.begun = begun;
    }

    public Schedule schedule() {
        return task.schedule();
    }

    /// Returns the schedule with the settings that it has been given since the run began, without I/O.
    public Schedule latestSchedule() {
        return store.view()
                .catalog()
                .record(ScheduleIndex.key(storedKind(), schedule().target()), Schedule.class)
                .orElse(schedule());
    }

    /// Returns a volume or a guest, never [Target#ALL].
    public Target subject() {
        return task.subject();
    }

    /// Returns the volume's ID or the guest's UUID.
    public String subjectId() {
        return task.subjectId();
    }

    /// Whether a snapshot of this time was taken by a failed or interrupted attempt that this run repeats. The run then
    /// takes no other, so that repetitions do not displace the history.
    public boolean continues(Instant time) {
        RunRecord.Claim claim = begun.claim();
        return claim != null
                && claim.requests() == 0
                && begun.attemptMs() < claim.startMs()
                && time.toEpochMilli() >= begun.attemptMs()
                && schedule().cadence().nextMs(time.toEpochMilli())
                        == schedule().cadence().nextMs(claim.startMs());
    }

    /// Returns the time up to which the retention must keep all backups or snapshots of the subject.
    public Instant keptUntil() {
        return Instant.ofEpochMilli(scope().keptUntilMs(subject(), begun));
    }

    /// Returns the time up to which the retention must keep all that a volume had before it joined the guest.
    public Instant formerKeptUntil(String volume) {
        RetentionScope scope = scope();
        return Instant.ofEpochMilli(
                scope.isReplaced(subject(), subjectId())
                        ? Long.MAX_VALUE
                        : scope.formerKeptUntilMs(Target.volume(volume)));
    }

    private RetentionScope scope() {
        return new RetentionScope(store.view().catalog(), schedule());
    }

    /// Returns the present state of the subject's backups, without I/O.
    public BackupHealth health() {
        return backups(store.view()).map(RunRecord::backups).orElse(BackupHealth.UNKNOWN);
    }

    /// Changes the state of the subject's backups, unless another run has superseded this one.
    ///
    /// @param change may be called several times, and must not block
    public void update(UnaryOperator<BackupHealth> change) throws IOException, InterruptedException {
        ClusterView _ = store.update(view -> {
            CatalogEdit edit = new CatalogEdit();
            backups(view).filter(_ -> isCurrent(view)).ifPresent(runs -> {
                BackupHealth next = change.apply(runs.backups());
                if (!next.equals(runs.backups())) {
                    edit.put(healthKey(), runs.withHealth(next));
                }
            });
            return edit;
        });
    }

    private String healthKey() {
        return task.key(storedKind());
    }

    private String storedKind() {
        return task.is(Schedule.VERIFICATION) ? Schedule.BACKUP : schedule().kind();
    }

    private Optional<RunRecord> backups(ClusterView view) {
        return view.catalog()
                .record(healthKey(), RunRecord.class)
                .filter(it -> it.subjectId().equals(task.subjectId()));
    }

    /// Releases something when the job returns, which may leave a thread behind in a hung repository.
    ///
    /// @param release must not block, and must tolerate that the job has released it already
    public void releaseAtEnd(Runnable release) {
        releases.add(release);
    }

    void end() {
        releases.forEach(Runnable::run);
    }

    /// Whether the run has neither ended nor been superseded.
    public boolean isCurrent(ClusterView view) {
        return view.catalog()
                .record(task.key(), RunRecord.class)
                .filter(it -> begun.claim() == null ? it.equals(begun) : Objects.equals(it.claim(), begun.claim()))
                .isPresent();
    }
}
