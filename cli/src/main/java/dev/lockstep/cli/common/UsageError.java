package dev.lockstep.cli.common;

import java.util.function.Supplier;

/// An invalid command line. The message has no final full stop, because a reference to the help is
/// appended to it.
public final class UsageError extends RuntimeException {
    private static final long serialVersionUID = 1L;

    public UsageError(String message) {
        super(message);
    }

    /// Builds a value from arguments of the command line.
    ///
    /// @throws UsageError in place of an [IllegalArgumentException], with its message
    public static <T> T checked(Supplier<T> value) {
        try {
            return value.get();
        } catch (IllegalArgumentException e) {
            throw new UsageError(String.valueOf(e.getMessage()));
        }
    }
}
