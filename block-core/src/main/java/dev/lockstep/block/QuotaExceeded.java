package dev.lockstep.block;

import org.jspecify.annotations.Nullable;

/// The cause of a failure that a limit of the operator's has decided. The storage is healthy.
public final class QuotaExceeded extends Exception {
    private static final long serialVersionUID = 1L;

    /// Returns whether a failure has this cause, at any depth.
    public static boolean isCauseOf(@Nullable Throwable failure) {
        return failure != null && (failure instanceof QuotaExceeded || isCauseOf(failure.getCause()));
    }
}
