package dev.lockstep.block;

import org.jspecify.annotations.Nullable;

/// Runs several actions even if some fail, and then throws the first failure. Not thread-safe.
///
/// @param <X> the checked exception that the actions throw
public final class Attempts<X extends Exception> {
    private final Class<X> type;
    private @Nullable Exception first;

    /// Creates an instance with no failure recorded.
    public Attempts(Class<X> type) {
        this.type = type;
    }

    /// Runs an action and records its failure for [#finish].
    public void make(IoAction<X> attempt) {
        try {
            attempt.run();
        } catch (Exception e) {
            if (first == null) {
                first = e;
            } else if (!first.equals(e)) {
                first.addSuppressed(e);
            }
        }
    }

    /// Throws the first failure, if any, with the later ones as suppressed exceptions.
    public void finish() throws X {
        if (first != null && type.isInstance(first)) {
            throw type.cast(first);
        }
        if (first instanceof RuntimeException e) {
            throw e;
        }
    }
}
