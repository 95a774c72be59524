package dev.lockstep.block;

/// The cause of a failure with which a device answers a query. Nothing has gone wrong, so a server does not log it.
public final class NegativeAnswer extends Exception {
    private static final long serialVersionUID = 1L;

    /// Creates the cause, without a stack trace.
    public NegativeAnswer() {
        super(null, null, false, false);
    }
}
