package dev.lockstep.cli.common;

/// An invalid command line. The message has no final full stop, because a reference to the help is
/// appended to it.
public final class UsageError extends RuntimeException {
    private static final long serialVersionUID = 1L;

    public UsageError(String message) {
        super(message);
    }
}
