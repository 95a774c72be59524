package dev.lockstep.cluster.schedule;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.plan.Reachability;
import java.util.Collection;
import java.util.Comparator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Derives the work of the schedules and their status from one view of the cluster, without I/O or clocks.
/// Immutable.
public final class ScheduleIndex {
    static final String SCHEDULES = "schedules/";
    static final String RUNS = "schedule-runs/";

    /// The longest time from the first backup to its verification, which then competes less with other first backups.
    private static final long FIRST_VERIFICATION_MS = 600_000;

    /// A schedule, applied to one volume or guest.
    ///
    /// @param subjectId the volume's ID or the guest's UUID
    /// @param volume one of the subject's volumes; null for a guest without any
    record Assignment(
            Schedule schedule,
            Target subject,
            String subjectId,
            @Nullable VolumeRecord volume) {
        String key() {
            return key(schedule.kind());
        }

        String key(String kind) {
            return runsKey(kind, subject);
        }

        boolean is(String kind) {
            return schedule.kind().equals(kind);
        }

        Assignment verification() {
            return new Assignment(schedule.verification(), subject, subjectId, volume);
        }

        long intervalMs() {
            return schedule.intervalSeconds() * 1000;
        }
    }

    /// Reports the operations that are still writing the content of a volume.
    @FunctionalInterface
    public interface Construction {
        /// Returns a word such as `restored`, without I/O; empty if the volume is complete.
        Optional<String> of(ClusterView view, VolumeRecord volume);
    }

    private final ClusterView view;
    private final Construction construction;
    private final Catalog catalog;
    private final Map<String, Definition> guests = new LinkedHashMap<>();

    ScheduleIndex(ClusterView view, Collection<Definition> guests, Construction construction) {
        this(view, view.catalog(), guests, construction);
    }

    private ScheduleIndex(ClusterView view, Catalog catalog, Collection<Definition> guests, Construction construction) {
        this.construction = construction;
        this.view = view;
        this.catalog = catalog;
        guests.forEach(it -> this.guests.put(it.name(), it));
    }

    /// Returns the index after a change of schedules.
    ScheduleIndex with(CatalogEdit edit) {
        return new ScheduleIndex(view, catalog.with(edit), guests.values(), construction);
    }

    static String key(String kind, Target target) {
        return SCHEDULES + kind + "/" + target.key();
    }

    static String runsKey(String kind, Target subject) {
        return RUNS + kind + "/" + subject.key();
    }

    /// Adds the deletion of its present and removed schedules to the edit that deletes a volume or a guest.
    public static void deleteFor(Catalog catalog, Target target, CatalogEdit edit) {
        Stream.of(Schedule.SNAPSHOT, Schedule.BACKUP)
                .flatMap(kind -> Stream.of(key(kind, target), RetentionScope.key(kind, target)))
                .filter(key -> catalog.get(key).isPresent())
                .forEach(edit::delete);
    }

    /// Adds the changes that bind the schedules of a guest's name to that guest, unless they are bound to any.
    public static void bindStored(Catalog catalog, Definition guest, CatalogEdit edit) {
        for (String kind : List.of(Schedule.SNAPSHOT, Schedule.BACKUP)) {
            String key = key(kind, Target.guest(guest.name()));
            catalog.record(key, Schedule.class)
                    .filter(it -> it.guestUuid().isEmpty())
                    .ifPresent(it -> edit.put(key, it.boundTo(guest.uuid())));
        }
    }

    /// Returns the schedules of a kind.
    public static Collection<Schedule> all(Catalog catalog, String kind) {
        return catalog.records(SCHEDULES + kind + "/", Schedule.class).values();
    }

    /// Returns the schedules that were set for a volume or a guest, by their keys.
    public static Map<String, Schedule> setFor(Catalog catalog, Target target) {
        Map<String, Schedule> schedules = catalog.records(SCHEDULES, Schedule.class);
        schedules.values().removeIf(it -> !it.target().equals(target));
        return schedules;
    }

    /// Returns the schedule of a kind that applies to a volume or a guest, if a run has succeeded.
    public static Optional<Schedule> succeeded(Catalog catalog, String kind, Target subject) {
        return catalog.record(runsKey(kind, subject), RunRecord.class)
                .filter(it -> it.goodMs() > 0)
                .flatMap(runs -> catalog.record(key(kind, subject), Schedule.class)
                        .filter(it -> it.admits(runs.subjectId()))
                        .or(() -> catalog.record(key(kind, Target.ALL), Schedule.class)));
    }

    /// Whether the last scheduled run of a kind has failed for a volume, or for its guest.
    public static boolean isFailing(Catalog catalog, String kind, String volume) {
        return Stream.concat(Stream.of(Target.volume(volume)), catalog.guestOf(volume).map(Target::guest).stream())
                .flatMap(it -> catalog.record(runsKey(kind, it), RunRecord.class).stream())
                .anyMatch(it -> it.failures() > 0);
    }

    /// Binds a guest's schedule to the guest that has the name now.
    Schedule bind(Schedule schedule) {
        return namedGuest(schedule).map(it -> schedule.boundTo(it.uuid())).orElse(schedule);
    }

    Optional<Definition> namedGuest(Schedule schedule) {
        return Optional.of(schedule.target())
                .filter(it -> it.type() == Target.Type.GUEST)
                .map(it -> guests.get(it.name()));
    }

    Collection<Schedule> schedules() {
        return catalog.records(SCHEDULES, Schedule.class).values();
    }

    /// Returns all tasks, beginning with the one whose last success is oldest, so that none starves.
    List<Assignment> tasks() {
        return schedules().stream()
                .flatMap(it -> tasks(it).stream())
                .flatMap(it -> it.is(Schedule.BACKUP) ? Stream.of(it, it.verification()) : Stream.of(it))
                .sorted(Comparator.comparingLong(it -> runs(it).successMs()))
                .toList();
    }

    /// Returns nothing if the schedule's target does not exist.
    List<Assignment> tasks(Schedule schedule) {
        if (schedule.target().type() != Target.Type.ALL) {
            return task(schedule, schedule.target()).stream().toList();
        }
        return Stream.concat(
                        guests.values().stream()
                                .filter(it -> !it.volumes().isEmpty())
                                .map(it -> Target.guest(it.name())),
                        catalog.volumes().values().stream()
                                .filter(it -> !it.isReadOnly())
                                .map(VolumeRecord::name)
                                .filter(it -> catalog.guestOf(it).isEmpty())
                                .map(Target::volume))
                .filter(it -> catalog.record(key(schedule.kind(), it), Schedule.class)
                        .flatMap(own -> task(own, it))
                        .isEmpty())
                .flatMap(it -> task(schedule, it).stream())
                .toList();
    }

    private Optional<Assignment> task(Schedule schedule, Target subject) {
        if (subject.type() == Target.Type.VOLUME) {
            return Optional.ofNullable(catalog.volumes().get(subject.name()))
                    .filter(it -> it.origin() == null)
                    .map(it -> new Assignment(schedule, subject, it.id(), it));
        }
        return Optional.ofNullable(guests.get(subject.name()))
                .filter(guest -> schedule.admits(guest.uuid()))
                .map(guest -> new Assignment(
                        schedule,
                        subject,
                        guest.uuid(),
                        guest.volumes().stream()
                                .findFirst()
                                .map(it -> catalog.volumes().get(it))
                                .orElse(null)));
    }

    /// Returns why a task's subject is skipped as unfinished; empty if it is not, or the operator has requested a run.
    Optional<String> obstacle(Assignment task, long nowMs) {
        if (runs(task).requests() > 0
                || (task.is(Schedule.VERIFICATION)
                        && runs(task, Schedule.BACKUP).successMs() > 0)) {
            return Optional.empty();
        }
        Stream<VolumeRecord> volumes = task.subject().type() == Target.Type.GUEST
                ? Optional.ofNullable(guests.get(task.subject().name())).stream()
                        .flatMap(it -> it.volumes().stream())
                        .flatMap(it -> Stream.ofNullable(catalog.volumes().get(it)))
                : Stream.ofNullable(task.volume());
        return volumes.flatMap(it -> obstacle(task.schedule(), it, nowMs).stream())
                .findFirst();
    }

    private Optional<String> obstacle(Schedule schedule, VolumeRecord volume, long nowMs) {
        return schedule.target().equals(Target.ALL) && Deferral.applies(catalog, volume, nowMs)
                ? Optional.of("%s has not joined its guest yet; if `lockstep guest import` was interrupted, repeat it"
                        .formatted(volume.name()))
                : construction
                        .of(view, volume)
                        .map(it -> "%1$s is still being %2$s; see `lockstep volume status %1$s`"
                                .formatted(volume.name(), it));
    }

    /// Returns when a task's next run is due; [Long#MAX_VALUE] for never.
    long dueMs(Assignment task, long nowMs) {
        RunRecord runs = runs(task);
        if (task.is(Schedule.VERIFICATION) && runs.requests() == 0) {
            RunRecord backups = runs(task, Schedule.BACKUP);
            if (backups.successMs() == 0 || (task.schedule().verifySeconds() == 0 && runs.failures() == 0)) {
                return Long.MAX_VALUE;
            }
            if (runs.firstMs() == 0) {
                return backups.firstMs() + Math.min(task.intervalMs(), FIRST_VERIFICATION_MS);
            }
            // Verifications that follow each other directly would keep every run from pruning.
            if (backups.backups().postponedPrunes() > 0
                    && backups.failures() == 0
                    && backups.successMs() < runs.endMs()
                    && runs.endMs() <= nowMs + RunRecord.SKEW_MS) {
                return Long.MAX_VALUE;
            }
            if (runs.failures() > 0 && backups.successMs() > runs.errorMs()) {
                return backups.successMs();
            }
            if (runs.failures() == 0
                    && awaitsBackup(task, runs.dueMs(task.schedule().cadence(), nowMs), nowMs)) {
                return Long.MAX_VALUE;
            }
        }
        return runs.dueMs(task.schedule().cadence(), nowMs);
    }

    /// Whether a backup that is due no later than a verification has yet to end. Beside it, the verification would
    /// check the previous backup, and keep the run from pruning.
    private boolean awaitsBackup(Assignment verification, long dueMs, long nowMs) {
        RunRecord backups = runs(verification, Schedule.BACKUP);
        return backups.failures() == 0
                && catalog.record(key(Schedule.BACKUP, verification.schedule().target()), Schedule.class)
                        .filter(it -> backups.dueMs(it.cadence(), nowMs) <= dueMs)
                        .isPresent();
    }

    /// Whether the backups of a task have gone unverified for two intervals, and one backup that they may await.
    boolean isUnverified(Assignment task, long nowMs) {
        RunRecord checks = runs(task.verification());
        long since = checks.successMs() > 0
                ? Math.max(checks.successMs(), checks.endMs())
                : runs(task).firstMs();
        return task.schedule().verifySeconds() > 0
                && runs(task).successMs() > 0
                && checks.failures() == 0
                && RunRecord.isOverdue(
                        since + task.intervalMs(), task.verification().intervalMs(), nowMs);
    }

    /// Returns the location of each task by its key; an empty text for snapshots.
    Map<String, String> locations() {
        return tasks().stream()
                .collect(Collectors.toMap(Assignment::key, it -> it.schedule().location()));
    }

    RunRecord runs(Assignment task) {
        return runs(task, task.schedule().kind());
    }

    private RunRecord runs(Assignment task, String kind) {
        return catalog.record(task.key(kind), RunRecord.class)
                .filter(it -> it.subjectId().equals(task.subjectId()))
                .orElse(RunRecord.never(task.subjectId()));
    }

    /// Returns the host whose claim of a task is in force.
    Optional<String> claimant(Assignment task) {
        return Optional.ofNullable(runs(task).claim())
                .map(RunRecord.Claim::host)
                .filter(view::isOnline);
    }

    /// Returns the host that starts a task's next run: the primary, which reads its own copy, or else another
    /// host. After a failure the hosts take turns, because the cause may lie in one of them.
    Optional<String> runner(Assignment task) {
        Optional<VolumeRecord> volume = Optional.ofNullable(task.volume());
        Reachability links = new Reachability(view);
        List<String> candidates = Stream.of(
                        volume.flatMap(view::membership).map(it -> it.primary()).stream(),
                        volume.stream().flatMap(it -> it.hosts().stream()),
                        view.online().keySet().stream().sorted())
                .flatMap(it -> it)
                .distinct()
                .filter(it -> view.isOnline(it) && !view.isRemoved(it) && !links.isIsolated(it))
                .toList();
        List<String> active = candidates.stream()
                .filter(it -> view.mode(it) == HostRecord.Mode.ACTIVE
                        && !view.catalog().isWitness(it))
                .toList();
        List<String> hosts = active.isEmpty() ? candidates : active;
        return hosts.isEmpty()
                ? Optional.empty()
                : Optional.of(hosts.get(Math.floorMod(runs(task).failures(), hosts.size())));
    }

    ScheduleStatus status(Schedule schedule, long nowMs) {
        return new ScheduleReport(this, nowMs).status(schedule);
    }
}
