package dev.lockstep.cluster;

import java.util.List;
import java.util.Locale;

/// One cause of trouble in a cluster, with its effects on volumes and guests.
///
/// @param severity `critical`, `warning` or `notice`
/// @param cause a word for the kind of cause, such as `host-offline` or `etcd`
/// @param message the cause and its remedy
/// @param effects what it does to volumes and guests, worst first
///
/// @hidden
public record Problem(Severity severity, String cause, String message, List<Effect> effects) {
    /// How urgent a problem is. The constants are ordered worst first.
    public enum Severity {
        /// Clients cannot work, or the cluster accepts no changes.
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

    /// The same effect on one or more volumes or guests.
    ///
    /// @param volumes the names of all volumes that it applies to
    /// @param guests the names of all guests that it applies to
    public record Effect(String message, List<String> volumes, List<String> guests) {}

    public static Problem critical(String cause, String message) {
        return new Problem(Severity.CRITICAL, cause, message, List.of());
    }

    public static Problem warning(String cause, String message) {
        return new Problem(Severity.WARNING, cause, message, List.of());
    }

    public static Problem notice(String cause, String message) {
        return new Problem(Severity.NOTICE, cause, message, List.of());
    }
}
