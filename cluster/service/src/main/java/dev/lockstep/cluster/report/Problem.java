package dev.lockstep.cluster.report;

import com.fasterxml.jackson.annotation.JsonEnumDefaultValue;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import java.util.List;
import java.util.Locale;
import org.jspecify.annotations.Nullable;

/// One cause of trouble in a cluster, with its effects on volumes and guests.
///
/// @param severity `critical`, `warning` or `notice`
/// @param cause a word for the kind of cause, such as `host-offline` or `etcd`
/// @param host the host that it concerns; null if there is none, or more than one
/// @param message the cause and its remedy
/// @param effects what it does to volumes and guests, worst first
/// @param advice what to do: a choice for each remedy in its message and its effects
public record Problem(
        Severity severity,
        ProblemKind cause,
        @Nullable String host,
        String message,
        List<Effect> effects,
        List<Choice> advice) {
    private static final int LISTED_MAX = 3;

    /// The ways to solve one part of a problem.
    ///
    /// @param alternatives in the order of the message; the next one applies if one is impossible or does not help
    public record Choice(List<Advice> alternatives) {
        /// Returns the different choices of some notes.
        public static List<Choice> of(List<Note> notes) {
            return notes.stream().map(Note::advice).distinct().map(Choice::new).toList();
        }
    }

    /// How urgent a problem is. The constants are ordered worst first.
    public enum Severity {
        /// Clients cannot work, copies of their data differ, or the cluster accepts no changes.
        CRITICAL,
        /// Redundancy is reduced, or an operator has to act.
        @JsonEnumDefaultValue
        WARNING,
        /// Advice, or planned work. It does not need attention, so `cluster status --wait` does not wait for it.
        NOTICE;

        @Override
        public String toString() {
            return name().toLowerCase(Locale.ROOT);
        }
    }

    /// One kind of effect on volumes or on guests.
    ///
    /// @param kind a word such as `unavailable` or `degraded`
    /// @param summary a clause such as `3 volumes are degraded`
    /// @param details their notes, or an example if they have many different ones
    /// @param volumes the names of all volumes that it applies to
    /// @param guests the names of all guests that it applies to
    public record Effect(
            ProblemKind kind, String summary, List<String> details, List<String> volumes, List<String> guests) {}

    /// Joins messages with the same cause, and leaves out all but the first few.
    public static String abbreviate(List<Note> notes) {
        return join(
                notes.stream().map(Note::text).toList(),
                ". Also: ",
                " (and %d more; `lockstep cluster status --json` lists all)");
    }

    /// Lists names for a message, and leaves out all but the first few.
    public static String list(List<String> names) {
        return join(names, ", ", " and %d more");
    }

    private static String join(List<String> items, String separator, String rest) {
        return items.size() <= LISTED_MAX
                ? String.join(separator, items)
                : String.join(separator, items.subList(0, LISTED_MAX)) + rest.formatted(items.size() - LISTED_MAX);
    }

    /// Returns a problem without effects, which has the severity of its kind unless its notes are notices.
    public static Problem of(ProblemKind cause, Note... notes) {
        List<Note> all = List.of(notes);
        Severity severity = all.stream().allMatch(Note::isNotice) ? Severity.NOTICE : cause.severity();
        return new Problem(severity, cause, null, abbreviate(all), List.of(), Choice.of(all));
    }

    /// Returns a problem that does not need attention.
    public static Problem notice(ProblemKind cause, Note note) {
        return of(cause, note.asNotice());
    }

    /// Returns the notice that rebalancing moves a volume.
    public static Problem moving(String volume, String message) {
        Effect effect = new Effect(ProblemKind.MOVING, message, List.of(), List.of(volume), List.of());
        return new Problem(
                Severity.NOTICE,
                ProblemKind.REBALANCING,
                null,
                message,
                List.of(effect),
                List.of(new Choice(List.of(Advice.WAIT))));
    }

    public boolean is(ProblemKind kind) {
        return cause == kind;
    }
}
