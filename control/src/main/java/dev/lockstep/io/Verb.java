package dev.lockstep.io;

import java.util.List;

/// The definition of a qemu-io command.
///
/// @param name the name, optionally followed by a space and a short name
/// @param arguments how many words may follow the name
/// @param needsDisk whether a disk must be open
/// @param synopsis the arguments as shown in help
/// @param summary a one-line description
/// @param details further help; may be empty
/// @param known the option letters, for [Words#parse]
public record Verb(
        String name,
        Range arguments,
        boolean needsDisk,
        String synopsis,
        String summary,
        String details,
        String known,
        Action action) {

    /// Defines a command that needs a disk and has no options.
    public Verb(String name, Range arguments, String synopsis, String summary, Action action) {
        this(name, arguments, true, synopsis, summary, "", "", action);
    }

    /// An inclusive range of argument counts.
    public record Range(int min, int max) {
        /// Returns a range without an upper limit.
        public static Range atLeast(int min) {
            return new Range(min, Integer.MAX_VALUE);
        }

        /// Returns a range of one value.
        public static Range exactly(int count) {
            return new Range(count, count);
        }

        boolean contains(int count) {
            return count >= min && count <= max;
        }

        @Override
        public String toString() {
            if (max == Integer.MAX_VALUE) {
                return "at least %d arguments".formatted(min);
            }
            return min == max ? "%d arguments".formatted(min) : "between %d and %d arguments".formatted(min, max);
        }
    }

    /// The implementation of a command.
    public interface Action {
        /// Runs the command.
        void run(Session session, Verb verb, Words words) throws CommandFailure, InterruptedException;
    }

    /// Returns the full name, followed by the short name if there is one.
    List<String> names() {
        return List.of(name.split(" "));
    }

    String fullName() {
        return names().getFirst();
    }

    /// Returns the usage line.
    String usage() {
        String what = synopsis.isEmpty() ? "" : synopsis + " ";
        return "%s %s-- %s".formatted(fullName(), what, summary);
    }

    /// Returns a failure that prints the usage line.
    public CommandFailure misused() {
        return CommandFailure.said(usage());
    }

    /// Returns a failure that prints getopt's message and the usage line.
    CommandFailure refuse(String reason) {
        System.err.println(fullName() + ": " + reason);
        return misused();
    }
}
