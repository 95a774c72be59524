package dev.lockstep.block;

import org.jspecify.annotations.Nullable;

/// Work that may block and fail, and has a result.
@FunctionalInterface
public interface IoCall<T extends @Nullable Object, X extends Exception> {
    T run() throws X;
}
