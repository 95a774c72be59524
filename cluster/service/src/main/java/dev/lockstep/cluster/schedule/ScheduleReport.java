package dev.lockstep.cluster.schedule;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.schedule.ScheduleIndex.Assignment;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Derives the status of schedules from the stored results and the time, so that no run has to end for a warning.
record ScheduleReport(ScheduleIndex index, long nowMs) {
    ScheduleStatus status(Schedule schedule) {
        List<ScheduleStatus.Runs> runs =
                index.tasks(schedule).stream().map(this::status).toList();
        List<Note> notes = new ArrayList<>();
        if (runs.isEmpty() && schedule.target().type() != Target.Type.ALL) {
            notes.add(advice(Action.REMOVE_SCHEDULE, schedule, schedule.target())
                    .note("%s has a %s schedule, but %s, or remove the schedule"
                            .formatted(
                                    schedule.target(),
                                    schedule.kind(),
                                    index.namedGuest(schedule).isPresent()
                                            ? "that was set for an earlier guest of this name; set it again"
                                            : "does not exist; add it again")));
        }
        index.tasks(schedule).forEach(it -> notes.addAll(notes(it)));
        return new ScheduleStatus(schedule, runs, notes, null);
    }

    private List<Note> notes(Assignment task) {
        String kind = task.schedule().kind();
        ScheduleStatus.Runs runs = status(task);
        Optional<String> obstacle = index.obstacle(task, nowMs);
        // Only backups have a command that runs them out of turn.
        Advice remedy =
                task.is(Schedule.BACKUP) ? advice(Action.RUN_SCHEDULE, task.schedule(), task.subject()) : Advice.WAIT;
        List<Note> notes = new ArrayList<>();
        if (runs.overdue() || runs.failures() > 0) {
            Optional<String> cause =
                    obstacle.or(() -> Optional.ofNullable(runs.lastError()).filter(_ -> runs.failures() > 0));
            notes.add(Note.of(
                    "the scheduled %s of %s %s (last success: %s)%s"
                            .formatted(
                                    kind,
                                    task.subject(),
                                    runs.overdue() ? "is overdue" : "has failed, and is repeated",
                                    Objects.requireNonNullElse(runs.lastSuccess(), "never"),
                                    cause.map(it -> ": " + it).orElse("")),
                    task.is(Schedule.BACKUP) && obstacle.isEmpty()
                            ? List.of(Advice.WAIT, remedy)
                            : List.of(Advice.WAIT)));
        } else if (obstacle.isPresent()) {
            notes.add(Advice.WAIT
                    .note("the %s schedule skips %s: %s".formatted(kind, task.subject(), obstacle.get()))
                    .asNotice());
        }
        Stream.concat(index.runs(task).backups().problems(), verificationError(task).stream())
                .forEach(it -> notes.add(remedy.note("the %ss of %s: %s".formatted(kind, task.subject(), it))));
        if (task.is(Schedule.BACKUP) && index.isUnverified(task, nowMs)) {
            notes.add(Advice.WAIT.note(
                    "the verification of the backups of %s is overdue; check the repository's storage, or raise --verify-rate or --verify-every with `lockstep backup schedule set`"
                            .formatted(task.subject())));
        }
        return notes;
    }

    private Optional<String> verificationError(Assignment task) {
        return Optional.of(index.runs(task.verification()))
                .filter(it -> task.is(Schedule.BACKUP) && it.failures() > 0)
                .map(it -> "the verification has failed " + it.error());
    }

    private ScheduleStatus.Verification verification(Assignment task) {
        BackupHealth health = index.runs(task).backups();
        long verifiedMs = health.presentVerifiedMs();
        Optional<String> error = health.isImpaired() ? health.problems().findFirst() : verificationError(task);
        return new ScheduleStatus.Verification(
                verifiedMs == 0 ? null : format(verifiedMs),
                ageSeconds(verifiedMs),
                index.runs(task.verification()).requests() > 0
                        || index.claimant(task.verification()).isPresent(),
                error.isPresent(),
                error.orElse(null),
                health.damage().backups());
    }

    private @Nullable Long ageSeconds(long epochMs) {
        return epochMs == 0 ? null : Math.max(0, nowMs - epochMs) / 1000;
    }

    private static Advice advice(Action action, Schedule schedule, Target subject) {
        Advice advice = Advice.to(action).onItem(schedule.kind());
        return subject.type() == Target.Type.GUEST ? advice.onGuest(subject.name()) : advice.onVolume(subject.name());
    }

    private ScheduleStatus.Runs status(Assignment task) {
        RunRecord runs = index.runs(task);
        long goodMs = runs.goodMs();
        return new ScheduleStatus.Runs(
                task.subject(),
                index.claimant(task).orElse(null),
                goodMs == 0 ? null : format(goodMs),
                ageSeconds(goodMs),
                runs.errorMs() == 0 ? null : format(runs.errorMs()),
                runs.error(),
                runs.failures(),
                format(runs.dueMs(task.schedule().cadence(), nowMs)),
                runs.requests() > 0,
                runs.isOverdue(task.intervalMs(), nowMs),
                task.is(Schedule.BACKUP) ? verification(task) : null);
    }

    private static String format(long epochMs) {
        return Instant.ofEpochMilli(epochMs).truncatedTo(ChronoUnit.SECONDS).toString();
    }
}
