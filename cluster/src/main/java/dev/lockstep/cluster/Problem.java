package dev.lockstep.cluster;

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
///
/// @hidden
public record Problem(
        Severity severity, String cause, @Nullable String host, String message, List<Effect> effects) {
    private static final int LISTED_MAX = 3;

    /// How urgent a problem is. The constants are ordered worst first.
    public enum Severity {
        /// Clients cannot work, copies of their data differ, or the cluster accepts no changes.
        CRITICAL,
        /// Redundancy is reduced, or an operator has to act.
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
            String kind, String summary, List<String> details, List<String> volumes, List<String> guests) {}

    /// Joins messages with the same cause, and leaves out all but the first few.
    public static String abbreviate(List<String> messages) {
        return join(messages, ". Also: ", " (and %d more; `lockstep cluster status --json` lists all)");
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

    public static Problem critical(String cause, String message) {
        return new Problem(Severity.CRITICAL, cause, null, message, List.of());
    }

    public static Problem warning(String cause, String message) {
        return new Problem(Severity.WARNING, cause, null, message, List.of());
    }

    public static Problem notice(String cause, String message) {
        return new Problem(Severity.NOTICE, cause, null, message, List.of());
    }
}
