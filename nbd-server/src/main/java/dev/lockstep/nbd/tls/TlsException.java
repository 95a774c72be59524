package dev.lockstep.nbd.tls;

import java.io.IOException;

/// A TLS handshake has not completed, or a session has failed.
public final class TlsException extends IOException {
    private static final long serialVersionUID = 1;

    TlsException(String message, IOException cause) {
        super(message, cause);
    }

    /// Whether a failure, or one of its causes, is of this type.
    public static boolean isCauseOf(Throwable failure) {
        Throwable cause = failure.getCause();
        return failure instanceof TlsException || (cause != null && isCauseOf(cause));
    }
}
