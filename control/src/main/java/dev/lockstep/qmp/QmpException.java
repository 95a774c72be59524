package dev.lockstep.qmp;

import dev.lockstep.block.Urls;
import java.io.IOException;

/// A QMP error reply. A handler throws it to send one, and a client call throws it on receiving
/// one. The connection remains usable; its loss is a plain [IOException].
public final class QmpException extends IOException {
    private static final long serialVersionUID = 1L;

    private final ErrorClass errorClass;

    /// Creates an error of class [ErrorClass#GENERIC_ERROR].
    ///
    /// @param description the human-readable message
    public QmpException(String description) {
        this(ErrorClass.GENERIC_ERROR, description);
    }

    /// An error of any class.
    public QmpException(ErrorClass errorClass, String description) {
        super(Urls.redact(String.valueOf(description)));
        this.errorClass = errorClass;
    }

    /// Returns the machine-readable error class.
    public ErrorClass errorClass() {
        return errorClass;
    }

    /// Returns the human-readable message.
    public String description() {
        return String.valueOf(getMessage());
    }
}
