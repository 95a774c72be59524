package dev.lockstep.block;

/// Work on one item, which may block and fail.
@FunctionalInterface
public interface IoConsumer<T> {
    void run(T item) throws BlockException;
}
