package dev.lockstep.cluster.schedule;

import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.event.ClusterEvent;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.schedule.ScheduleIndex.Assignment;
import dev.lockstep.control.command.Command;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Executes the scheduled runs that fall to this host. Thread-safe.
public final class Scheduler implements AutoCloseable {
    private static final Duration INTERVAL = Duration.ofMillis(500);

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    /// The work of one kind of schedule.
    @FunctionalInterface
    public interface Job {
        /// Executes one run, including the retention, on a platform thread of its own.
        ///
        /// The thread is interrupted when the service stops, the schedule is removed, or another host takes the
        /// run over. A host that has lost its lease may learn that late, so a run must tolerate its successor.
        /// The job must then return soon, even if its storage hangs.
        ///
        /// @return the time of its result, which an earlier attempt may have made
        /// @throws IOException with the message that the status shows; the run is then repeated
        Instant run(ScheduledRun run) throws IOException, InterruptedException;
    }

    private record Kind(Job job, int parallel) {}

    /// A run on this host, from its claim until its result is stored.
    private final class Run {
        private final Assignment task;
        private final RunRecord.Claim claim;
        private final Task<?> work;
        private volatile @Nullable String error;
        private volatile long endMs;
        private volatile long resultMs;

        /// Starts the run.
        Run(Assignment task, RunRecord.Claim claim, ScheduledRun run, Job job) {
            this.task = task;
            this.claim = claim;
            // A run may block on a file system, such as a repository on NFS.
            work = Task.onDisk(() -> {
                execute(job, run);
                return true;
            });
        }

        private void execute(Job job, ScheduledRun run) {
            error = "it ended unexpectedly; see the log of " + host;
            try {
                resultMs = Math.min(claim.startMs(), job.run(run).toEpochMilli());
                error = null;
            } catch (IOException | InterruptedException | RuntimeException e) {
                error = "on %s: %s"
                        .formatted(host, e instanceof InterruptedException ? "it was interrupted" : Loop.describe(e));
                LOG.warn(
                        "the scheduled {} of {} has failed {}",
                        task.schedule().kind(),
                        task.subject(),
                        error,
                        e instanceof RuntimeException ? e : null);
                ClusterEvent event = ClusterEvent.of(
                                "schedule",
                                "the scheduled %s has failed %s"
                                        .formatted(task.schedule().kind(), error))
                        .onHost(host);
                String name = task.subject().name();
                events.accept(task.subject().type() == Target.Type.GUEST ? event.onGuest(name) : event.onVolume(name));
            } finally {
                run.end();
                endMs = Time.now().toEpochMilli();
                loop.wake();
            }
        }

        /// Returns the record, if it still has this run's claim.
        Optional<RunRecord> claimed(ClusterView view) {
            return view.catalog().record(task.key(), RunRecord.class).filter(it -> claim.equals(it.claim()));
        }

        CatalogEdit result(ClusterView view) {
            String cause = error;
            CatalogEdit edit = new CatalogEdit();
            claimed(view)
                    .ifPresent(it -> edit.put(
                            task.key(), cause == null ? it.succeeded(resultMs, endMs) : it.failed(endMs, cause)));
            return edit;
        }
    }

    private final String host;
    private final CatalogStore store;
    private final Consumer<ClusterEvent> events;
    private final Function<ClusterView, List<Definition>> guests;
    private final ScheduleIndex.Construction construction;
    private final Loop loop = new Loop("schedules", this::step);
    private final Map<String, Kind> kinds = new ConcurrentHashMap<>();

    /// By the key of the task. Changed only by the loop.
    private final Map<String, Run> running = new ConcurrentHashMap<>();

    /// @param guests returns the guests in a view, without blocking
    public Scheduler(
            String host,
            CatalogStore store,
            Function<ClusterView, List<Definition>> guests,
            ScheduleIndex.Construction construction,
            Consumer<ClusterEvent> events) {
        this.construction = construction;
        this.host = host;
        this.events = events;
        this.store = store;
        this.guests = guests;
    }

    /// Sets the work of a kind of schedule, before [#start].
    ///
    /// @param parallel how many of its runs this host executes at once for one location
    public void register(String kind, int parallel, Job job) {
        kinds.put(kind, new Kind(job, parallel));
    }

    public void start() {
        store.onChange(loop::wake);
        loop.start();
    }

    public ScheduleEditor editor() {
        return new ScheduleEditor(store, this::index);
    }

    /// Returns the last runs of the volumes and guests that have had a backup and are not getting one, without I/O.
    public List<ScheduledRun> completedBackups(ClusterView view) {
        ScheduleIndex index = index(view);
        return index.tasks().stream()
                .filter(it -> it.is(Schedule.BACKUP)
                        && index.runs(it).successMs() > 0
                        && index.runs(it).claim() == null)
                .map(it -> new ScheduledRun(store, it, index.runs(it)))
                .toList();
    }

    /// Returns the schedules of all kinds with their runs, without I/O.
    public List<ScheduleStatus> status(ClusterView view) {
        ScheduleIndex index = index(view);
        return index.schedules().stream()
                .map(it -> index.status(it, Time.now().toEpochMilli()))
                .toList();
    }

    /// Returns the commands for the host's monitor.
    public List<Command<?>> commands() {
        return List.of(
                ScheduleCalls.LIST.serve(it -> list(it.kind())),
                ScheduleCalls.RUN.serve(it -> request(it.kind(), Target.of(it.volume(), it.guest()), it.full())),
                ScheduleCalls.DEFER.perform(it -> {
                    ClusterView _ = store.update(view -> Deferral.begin(view.catalog(), it.volumes(), it.lasting()));
                }),
                ScheduleCalls.REMOVE.perform(it -> editor().remove(it.kind(), Target.of(it.volume(), it.guest()))));
    }

    private ScheduleStatus[] list(String kind) throws IOException, InterruptedException {
        return status(store.isConnected() ? store.refresh() : store.view()).stream()
                .filter(it -> it.schedule().kind().equals(kind))
                .toArray(ScheduleStatus[]::new);
    }

    /// Makes the next runs of a kind due now, and returns their volumes and guests.
    ///
    /// @param target with [Target#ALL], those of all schedules, except what is still being built
    private Target[] request(String kind, Target target, boolean full) throws IOException, InterruptedException {
        try {
            boolean verifies = kind.equals(Schedule.VERIFICATION);
            if (full && !kind.equals(Schedule.BACKUP)) {
                throw new IOException("only a backup can be full");
            }
            ScheduleIndex index = index(store.refresh());
            List<Assignment> covered = index.tasks().stream()
                    .filter(it -> it.schedule().kind().equals(kind)
                            && (target.equals(Target.ALL) || it.subject().equals(target)))
                    .toList();
            if (covered.isEmpty()) {
                throw new IOException("no schedule covers it; see `lockstep %s schedule list`"
                        .formatted(verifies ? Schedule.BACKUP : kind));
            }
            long nowMs = Time.now().toEpochMilli();
            List<Assignment> tasks = covered.stream()
                    .filter(it -> !target.equals(Target.ALL)
                            || index.obstacle(it, nowMs).isEmpty())
                    .toList();
            if (tasks.isEmpty()) {
                throw new IOException(index.obstacle(covered.getFirst(), nowMs).orElseThrow());
            }
            for (Assignment task : tasks) {
                ClusterView _ = store.update(view -> {
                    RunRecord runs = index(view).runs(task).requested();
                    return new CatalogEdit()
                            .put(
                                    task.key(),
                                    full ? runs.withHealth(runs.backups().withFullRequest(Names.randomId())) : runs);
                });
            }
            return tasks.stream().map(Assignment::subject).toArray(Target[]::new);
        } catch (IOException e) {
            throw new IOException("cannot run the %s of %s: %s".formatted(kind, target, e.getMessage()), e);
        }
    }

    private ScheduleIndex index(ClusterView view) {
        return new ScheduleIndex(view, guests.apply(view), construction);
    }

    private Duration step() throws IOException, InterruptedException {
        if (!store.view().isCurrent()) {
            return Loop.UNTIL_WOKEN;
        }
        for (Run run : List.copyOf(running.values())) {
            if (run.endMs != 0) {
                ClusterView _ = store.update(run::result);
                running.remove(run.task.key());
            } else if (run.claimed(store.view()).isEmpty()) {
                run.work.interrupt();
            }
        }
        ClusterView view = store.view();
        ScheduleIndex index = index(view);
        for (Assignment task : index.tasks()) {
            if (isDueHere(index, task)) {
                begin(task.key());
            }
        }
        if (view.planner().equals(Optional.of(host))
                && !reconcileRecords(store.view()).changes().isEmpty()) {
            ClusterView _ = store.update(this::reconcileRecords);
        }
        return index.schedules().isEmpty() ? Loop.UNTIL_WOKEN : INTERVAL;
    }

    private boolean isDueHere(ScheduleIndex index, Assignment task) {
        long now = Time.now().toEpochMilli();
        String name = task.schedule().kind();
        Kind kind = kinds.get(name);
        if (kind == null
                || running.containsKey(task.key())
                || running.values().stream()
                                .filter(it -> it.task.is(name)
                                        && it.task
                                                .schedule()
                                                .location()
                                                .equals(task.schedule().location()))
                                .count()
                        >= kind.parallel()) {
            return false;
        }
        // A claim of this host without a run is left from before a restart, or from a lost reply.
        return index.claimant(task)
                .map(host::equals)
                .orElseGet(() -> index.dueMs(task, now) <= now
                        && index.runner(task).equals(Optional.of(host))
                        && index.obstacle(task, now).isEmpty());
    }

    private void begin(String key) throws IOException, InterruptedException {
        RunRecord.Claim claim = new RunRecord.Claim(
                host,
                Names.randomId(),
                Time.now().toEpochMilli(),
                store.view()
                        .catalog()
                        .record(key, RunRecord.class)
                        .map(RunRecord::requests)
                        .orElse(0));
        ScheduleIndex after = index(store.update(view -> {
            ScheduleIndex index = index(view);
            CatalogEdit edit = new CatalogEdit();
            find(index, key)
                    .filter(it -> isDueHere(index, it) && index.runs(it).requests() >= claim.requests())
                    .ifPresent(it -> edit.put(key, index.runs(it).claimed(claim)));
            return edit;
        }));
        find(after, key)
                .filter(it -> claim.equals(after.runs(it).claim()))
                .ifPresent(task -> running.put(
                        key,
                        new Run(
                                task,
                                claim,
                                new ScheduledRun(store, task, after.runs(task)),
                                Objects.requireNonNull(kinds.get(task.schedule().kind()))
                                        .job())));
    }

    private static Optional<Assignment> find(ScheduleIndex index, String key) {
        return index.tasks().stream().filter(it -> it.key().equals(key)).findFirst();
    }

    /// Returns the edit that deletes the records which no schedule covers any more, and notes since when first runs
    /// are due. Those become overdue even if no host begins them.
    private CatalogEdit reconcileRecords(ClusterView view) {
        ScheduleIndex index = index(view);
        List<Assignment> tasks = index.tasks();
        Set<String> needed = tasks.stream().map(Assignment::key).collect(Collectors.toSet());
        CatalogEdit edit = new CatalogEdit();
        Stream.concat(
                        view.catalog().entries(ScheduleIndex.RUNS).keySet().stream()
                                .filter(key -> !needed.contains(key)),
                        Deferral.obsoleteKeys(view.catalog(), Time.now().toEpochMilli()))
                .limit(CatalogEdit.KEYS_MAX / 2)
                .forEach(edit::delete);
        tasks.stream()
                .filter(it -> !it.is(Schedule.VERIFICATION) && index.runs(it).firstMs() == 0)
                .limit(CatalogEdit.KEYS_MAX / 2)
                .forEach(it ->
                        edit.put(it.key(), index.runs(it).dueSince(Time.now().toEpochMilli())));
        return edit;
    }

    /// Interrupts the runs, which other hosts repeat.
    @Override
    public void close() {
        loop.close();
        running.values().forEach(run -> run.work.interrupt());
    }
}
