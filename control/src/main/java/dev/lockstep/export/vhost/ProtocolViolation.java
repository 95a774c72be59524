package dev.lockstep.export.vhost;

import java.io.IOException;

/// A malformed message of the front end, or a malformed ring of the guest.
final class ProtocolViolation extends IOException {
    private static final long serialVersionUID = 1L;

    ProtocolViolation(String message) {
        super(message);
    }
}
