package dev.lockstep.cluster.schedule;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Predicate;
import java.util.stream.Stream;

/// Decides to which of the existing backups or snapshots the retention of a schedule applies, without I/O.
///
/// A schedule that names its target prunes all of them. The schedule for all takes volumes and guests over without
/// a command that names them, and therefore keeps what their own schedules have left.
record RetentionScope(Catalog catalog, Schedule schedule) {
    private static final String REMOVED = "removed-schedules/";

    /// The last schedule of a volume or a guest that was removed.
    ///
    /// @param timeMs not before its newest backup or snapshot
    record Removed(Schedule schedule, long timeMs) {
        Removed {
            Objects.requireNonNull(schedule);
        }
    }

    static String key(String kind, Target target) {
        return REMOVED + kind + "/" + target.key();
    }

    /// Whether storing the schedule may prune something earlier than the present schedules would.
    boolean mayShorten() {
        return stored(schedule.target())
                .or(() -> stored(Target.ALL).filter(_ -> !hadOwnSchedule()))
                .filter(schedule::keepsAsLongAs)
                .isEmpty();
    }

    /// Whether the schedule for all spares something of the target, which may be a guest that had another name.
    private boolean hadOwnSchedule() {
        return Stream.concat(
                        catalog.records(ScheduleIndex.SCHEDULES, Schedule.class).values().stream(),
                        catalog.records(REMOVED, Removed.class).values().stream()
                                .map(Removed::schedule))
                .anyMatch(wasSetFor(schedule.target(), schedule.guestUuid()));
    }

    private Predicate<Schedule> wasSetFor(Target subject, String subjectId) {
        return it -> it.kind().equals(schedule.kind()) && (it.target().equals(subject) || it.isBoundTo(subjectId));
    }

    /// Adds the protection of its backups or snapshots to the edit that removes the schedule.
    void protect(CatalogEdit edit, long nowMs) {
        // The host of the last run may have a clock that is ahead.
        long endMs = catalog.record(ScheduleIndex.runsKey(schedule.kind(), schedule.target()), RunRecord.class)
                .map(RunRecord::endMs)
                .orElse(0L);
        edit.put(key(schedule.kind(), schedule.target()), new Removed(schedule, Math.max(nowMs, endMs)));
    }

    /// Returns the time up to which a run must keep everything of its subject; 0 if there is no such time.
    long keptUntilMs(Target subject, RunRecord runs) {
        if (isReplaced(subject, runs.subjectId())) {
            return Long.MAX_VALUE;
        }
        if (!schedule.target().equals(Target.ALL)) {
            return 0;
        }
        Predicate<Schedule> wasOwn = wasSetFor(subject, runs.subjectId());
        // A guest that returns with another UUID or another name loses its schedule without a removal.
        boolean lostOwn = catalog.records(ScheduleIndex.SCHEDULES, Schedule.class).values().stream()
                .anyMatch(wasOwn);
        return catalog.records(REMOVED, Removed.class).values().stream()
                .filter(it -> wasOwn.test(it.schedule()))
                .mapToLong(Removed::timeMs)
                .reduce(lostOwn ? runs.firstMs() : 0, Math::max);
    }

    /// Returns the time up to which a guest's run must keep everything that a volume had before it joined the guest.
    long formerKeptUntilMs(Target volume) {
        return stored(volume).isPresent()
                        || stored(Target.ALL).filter(schedule::keepsAsLongAs).isEmpty()
                ? Long.MAX_VALUE
                : catalog.record(key(schedule.kind(), volume), Removed.class)
                        .map(Removed::timeMs)
                        .orElse(0L);
    }

    /// Whether a subject now has another schedule, or none.
    boolean isReplaced(Target subject, String subjectId) {
        return !stored(subject)
                .filter(it -> it.admits(subjectId))
                .or(() -> stored(Target.ALL))
                .equals(Optional.of(schedule));
    }

    private Optional<Schedule> stored(Target target) {
        return catalog.record(ScheduleIndex.key(schedule.kind(), target), Schedule.class);
    }
}
