package dev.lockstep.cli.status;

import dev.lockstep.cli.status.Report.Health;
import dev.lockstep.cli.status.Report.Problem;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.Collectors;

/// Decides which changes of a host's status are worth a message. It does no I/O, and is stored as JSON.
///
/// Waits are counted in rounds of checks, so neither a step of the clock nor a stopped monitor shortens them. The
/// times in the comments are those at the default interval.
///
/// @param issues the problems that are present or were so recently, by source and subject
record Alarm(Map<String, Issue> issues) {
    /// In how many rounds a problem must be seen, not necessarily in a row: a minute, longer than a clean restart.
    static final int CONFIRM_ROUNDS = 5;

    /// How long a start or a stop may take, and how long an unconfirmed problem is remembered: ten minutes.
    static final int LONG_ROUNDS = 40;

    /// How long a recovery is remembered, to recognise flapping: a day.
    private static final int MEMORY_ROUNDS = 5760;

    /// Each relapse makes the next recovery wait four times as long, up to about five hours.
    private static final int RELAPSES_MAX = 4;

    private static final Duration REMINDER_INTERVAL = Duration.ofDays(1);

    /// The constants are ordered by their importance for a message's subject.
    enum Event {
        PROBLEM,
        RECOVERY,
        REMINDER,
        TEST
    }

    /// @param time when it was decided, in ISO 8601
    /// @param title what it concerns, such as `quorum vm1`
    record Change(Event event, String time, String title, String message) {}

    /// The history of one problem.
    static final class Issue {
        public String source = "";
        public String title = "";
        public String message = "";

        /// The conditions that have been announced; empty before the first announcement and after the recovery.
        public Set<String> announced = new HashSet<>();

        /// The rounds in which it had another condition than those.
        public int sightings;

        /// The rounds since it was last seen, without those in which its service could not be examined.
        public int absences;

        public int recoveries;

        /// When it was last announced or recalled, in seconds since 1970.
        public long mentioned;

        boolean isOpen() {
            return !announced.isEmpty();
        }

        boolean hasRecovered() {
            return isOpen() && absences >= CONFIRM_ROUNDS << (2 * Math.min(recoveries, RELAPSES_MAX));
        }
    }

    Alarm() {
        this(new TreeMap<>());
    }

    /// Takes the reports of one round, and returns what to announce.
    List<Change> observe(List<Report> reports, Instant now) {
        Set<String> unexamined = reports.stream()
                .filter(report -> !report.health().isExamined())
                .map(Report::source)
                .collect(Collectors.toSet());
        issues.values().stream().filter(it -> !unexamined.contains(it.source)).forEach(it -> it.absences++);
        List<Change> changes = announce(reports, now);
        boolean hasRecovery = issues.values().stream().anyMatch(Issue::hasRecovered);
        for (Issue issue : issues.values()) {
            // Recoveries that are close together share a message, unless the problem has returned before.
            boolean isGone = issue.isOpen() && issue.absences > 0 && issue.recoveries == 0;
            if (issue.hasRecovered() || (hasRecovery && isGone)) {
                issue.announced.clear();
                issue.sightings = 0;
                issue.recoveries++;
                changes.add(change(Event.RECOVERY, issue, now));
            } else if (issue.absences >= LONG_ROUNDS) {
                issue.sightings = 0;
            }
        }
        issues.values().removeIf(it -> it.absences > MEMORY_ROUNDS);

        List<Issue> unresolved = unresolved();
        if (unresolved.stream()
                .anyMatch(it -> Math.abs(now.getEpochSecond() - it.mentioned) >= REMINDER_INTERVAL.toSeconds())) {
            unresolved.forEach(issue -> changes.add(change(Event.REMINDER, issue, now)));
        }
        return changes;
    }

    /// Records the present problems. Once one is confirmed, all new ones are announced, so that they share a message.
    private List<Change> announce(List<Report> reports, Instant now) {
        Map<Issue, Problem> news = new LinkedHashMap<>();
        boolean isConfirmed = false;
        for (Report report : reports) {
            for (Problem problem : report.problems()) {
                Issue issue = issues.computeIfAbsent(report.source() + " " + problem.subject(), _ -> new Issue());
                issue.source = report.source();
                issue.title = report.title();
                issue.message = problem.message();
                issue.absences = 0;
                boolean isChanging = report.health() == Health.CHANGING;
                if (!issue.announced.containsAll(problem.conditions())) {
                    issue.sightings++;
                    if (!isChanging || issue.sightings >= LONG_ROUNDS) {
                        news.put(issue, problem);
                        isConfirmed |= issue.sightings >= CONFIRM_ROUNDS;
                    }
                }
            }
        }
        List<Change> changes = new ArrayList<>();
        if (isConfirmed) {
            news.forEach((issue, problem) -> {
                issue.announced.addAll(problem.conditions());
                issue.sightings = 0;
                changes.add(change(Event.PROBLEM, issue, now));
            });
        }
        return changes;
    }

    /// Returns the announced problems that were present in the last round, or whose service was down.
    List<Issue> unresolved() {
        return issues.values().stream()
                .filter(it -> it.isOpen() && it.absences == 0)
                .toList();
    }

    private static Change change(Event event, Issue issue, Instant now) {
        issue.mentioned = now.getEpochSecond();
        return new Change(event, Instant.ofEpochSecond(issue.mentioned).toString(), issue.title, issue.message);
    }
}
