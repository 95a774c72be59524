package dev.lockstep.cli.cluster;

import dev.lockstep.backup.Retention;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.ScheduleStatus;
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.qmp.Json;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import tools.jackson.databind.node.ObjectNode;

/// Formats schedules for a terminal.
final class ScheduleText {
    private ScheduleText() {}

    static String of(List<ScheduleStatus> schedules) {
        return schedules.isEmpty()
                ? "There are no schedules."
                : schedules.stream().map(ScheduleText::of).collect(Collectors.joining("\n\n"));
    }

    /// Returns a line for the schedule, a table of its runs, and its notes.
    static String of(ScheduleStatus status) {
        Schedule schedule = status.schedule();
        List<String> facts = new ArrayList<>(List.of(
                "every " + interval(Duration.ofSeconds(schedule.intervalSeconds())),
                "keep " + keep(schedule.keep().retention())));
        schedule.settings()
                .forEach((key, value) -> facts.add(key + " " + value
                        + (key.equals(Schedule.AT) ? " " + schedule.keep().zone() : "")));
        List<String> lines = new ArrayList<>(List.of(name(schedule.target()) + ": " + String.join("; ", facts)));
        if (!status.runs().isEmpty()) {
            lines.add(StatusText.table(status.runs(), ScheduleText::row));
        }
        status.notes().forEach(note -> lines.add("Note: " + note.text()));
        status.runs().stream()
                .filter(it -> it.failures() == 0 && it.lastError() != null)
                .forEach(it -> lines.add("Last error of %s: %s".formatted(name(it.subject()), it.lastError())));
        for (ScheduleStatus.Runs runs : status.runs()) {
            if (runs.verification() != null
                    && !runs.verification().damagedBackups().isEmpty()) {
                lines.add("Damaged backups of %s: %s"
                        .formatted(name(runs.subject()), runs.verification().damagedBackups()));
            }
        }
        return String.join("\n", lines);
    }

    private static ObjectNode row(ScheduleStatus.Runs runs) {
        ScheduleStatus.Verification checks = runs.verification();
        String settled = runs.failures() > 0 || (checks != null && checks.failed())
                ? "failed"
                : runs.lastSuccess() == null ? "due" : "ok";
        ObjectNode row = Json.object()
                .put("SUBJECT", name(runs.subject()))
                .put(
                        "STATE",
                        (runs.overdue() ? "overdue, " : "")
                                + (runs.runningOn() == null ? settled : "running on " + runs.runningOn()))
                .put("LAST-SUCCESS", Objects.requireNonNullElse(runs.lastSuccess(), "-"))
                .put("LAST-ERROR", Objects.requireNonNullElse(runs.lastErrorTime(), "-"))
                .put("NEXT", runs.next());
        return checks == null ? row : row.put("VERIFIED", Objects.requireNonNullElse(checks.backupTime(), "-"));
    }

    private static String name(Target target) {
        return target.type() == Target.Type.ALL ? target.toString() : target.type() + " " + target.name();
    }

    private static String interval(Duration interval) {
        if (interval.toSecondsPart() != 0) {
            return interval.toSeconds() + "s";
        }
        if (interval.toMinutesPart() != 0) {
            return interval.toMinutes() + "m";
        }
        return interval.toHoursPart() != 0 ? interval.toHours() + "h" : interval.toDays() + "d";
    }

    private static String keep(Retention retention) {
        return retention.keepsNothing()
                ? "all"
                : Stream.of(
                                Map.entry("last", retention.last()),
                                Map.entry("hourly", retention.hourly()),
                                Map.entry("daily", retention.daily()),
                                Map.entry("weekly", retention.weekly()),
                                Map.entry("monthly", retention.monthly()))
                        .filter(it -> it.getValue() > 0)
                        .map(it -> it.getKey() + " " + it.getValue())
                        .collect(Collectors.joining(", "));
    }
}
