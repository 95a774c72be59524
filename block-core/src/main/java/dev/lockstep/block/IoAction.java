package dev.lockstep.block;

/// Work that may block and fail, and has no result.
@FunctionalInterface
public interface IoAction<X extends Exception> {
    void run() throws X;

    /// Returns this work as a call whose result is true.
    default IoCall<Boolean, X> asCall() {
        return () -> {
            run();
            return true;
        };
    }
}
