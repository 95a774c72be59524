package dev.lockstep.colo.protocol;

import dev.lockstep.colo.machine.Refusal;
import java.io.IOException;

/// A request of the peer that the state machine rejected.
public final class RejectedException extends IOException {
    private static final long serialVersionUID = 1;

    private final Refusal.Code code;

    public RejectedException(Refusal refusal) {
        super(refusal.reason());
        code = refusal.code();
    }

    public Refusal.Code code() {
        return code;
    }
}
