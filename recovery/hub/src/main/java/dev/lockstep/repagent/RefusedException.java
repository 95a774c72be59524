package dev.lockstep.repagent;

import java.io.IOException;

/// The hub has rejected an agent. The message is the reason for the operator.
@SuppressWarnings("InvalidBlockTag")
public final class RefusedException extends IOException {
    private static final long serialVersionUID = 1L;

    private final int code;

    /// Creates the exception for a reason and a [Message.Refused#code].
    public RefusedException(String reason, int code) {
        super(reason);
        this.code = code;
    }

    /// Returns the [Message.Refused#code] of any failure.
    public static int codeOf(Throwable failure) {
        return failure instanceof RefusedException refused ? refused.code : Message.Refused.OTHER;
    }
}
