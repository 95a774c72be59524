package dev.lockstep.block.luks;

import org.jspecify.annotations.Nullable;

/// The cause of a failure to open an encrypted image for which no secret was given.
public final class MissingPassword extends Exception {
    private static final long serialVersionUID = 1L;

    /// Returns whether a failure has this cause, at any depth.
    public static boolean isCauseOf(@Nullable Throwable failure) {
        return failure != null && (failure instanceof MissingPassword || isCauseOf(failure.getCause()));
    }
}
