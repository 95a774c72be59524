package dev.lockstep.cli.common;

/// The command line asks for something that cannot be. The message is one sentence without a full
/// stop; where to read more is added to it.
public final class UsageError extends RuntimeException {
    private static final long serialVersionUID = 1L;

    public UsageError(String message) {
        super(message);
    }
}
