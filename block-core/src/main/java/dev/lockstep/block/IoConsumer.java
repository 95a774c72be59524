package dev.lockstep.block;

/// Work on one item, which may block and fail.
@FunctionalInterface
public interface IoConsumer<T, X extends Exception> {
    void run(T item) throws X;
}
