package dev.lockstep.colo.vm.qemu;

import java.io.IOException;

/// The guest cannot be protected until an operator changes the configuration.
public final class Unsupported extends IOException {
    private static final long serialVersionUID = 1;

    public Unsupported(String message) {
        super(message);
    }
}
