package dev.lockstep.cli.status;

import dev.lockstep.block.text.ControlCharacters;
import java.util.List;
import java.util.Set;

/// The result of checking one thing that is configured on this host.
///
/// @param source the file that configures it, or `mounts`
/// @param kind such as `quorum` or `backup`
/// @param state a few words for a table
record Report(String source, String name, String kind, Health health, String state, List<Problem> problems) {
    enum Health {
        OK,
        /// It has been examined, and has problems.
        ATTENTION,
        /// systemd is starting or stopping it.
        CHANGING,
        /// It does not run, or cannot be examined. It may have more problems than the report lists.
        DOWN;

        boolean isExamined() {
            return this == OK || this == ATTENTION;
        }
    }

    /// Something that needs attention.
    ///
    /// @param subject the part that it concerns, such as a child of a quorum; unique within its source
    /// @param conditions what is wrong, without figures. A further failure adds one, and progress does not
    /// @param message the cause and the remedy, on one line
    record Problem(String subject, Set<String> conditions, String message) {
        Problem {
            message = ControlCharacters.escape(message);
        }

        Problem(String subject, String condition, String message) {
            this(subject, Set.of(condition), message);
        }
    }

    Report {
        name = ControlCharacters.escape(name);
        state = ControlCharacters.escape(state);
    }

    static Report examined(String source, String name, String kind, String state, List<Problem> problems) {
        return new Report(source, name, kind, problems.isEmpty() ? Health.OK : Health.ATTENTION, state, problems);
    }

    static Report unexamined(String source, String name, String kind, Health health, String state, String message) {
        return new Report(source, name, kind, health, state, List.of(new Problem(health.name(), "", message)));
    }

    /// Returns the words with which messages name it.
    String title() {
        return kind + " " + name;
    }
}
