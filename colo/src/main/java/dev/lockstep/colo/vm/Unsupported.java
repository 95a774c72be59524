package dev.lockstep.colo.vm;

import java.io.IOException;

/// The guest cannot be protected until an operator changes the configuration.
final class Unsupported extends IOException {
    private static final long serialVersionUID = 1;

    Unsupported(String message) {
        super(message);
    }
}
