package dev.lockstep.io;

/// The failure of a command. Only its message is printed.
public final class CommandFailure extends Exception {
    private static final long serialVersionUID = 1L;

    /// Where the message goes.
    enum To {
        /// Standard output, for usage errors and failed requests.
        OUTPUT,
        /// Standard error, for errors of the session.
        ERRORS,
        /// Nowhere, because the failure has already been printed.
        NOWHERE
    }

    private final To to;

    private CommandFailure(To to, String message) {
        super(message);
        this.to = to;
    }

    /// Returns a failure that is printed on standard output.
    public static CommandFailure said(String message) {
        return new CommandFailure(To.OUTPUT, message);
    }

    /// Returns a failure that is printed on standard error.
    public static CommandFailure error(String message) {
        return new CommandFailure(To.ERRORS, message);
    }

    /// Returns a failure that has already been printed.
    static CommandFailure alreadyPrinted() {
        return new CommandFailure(To.NOWHERE, "");
    }

    To to() {
        return to;
    }
}
