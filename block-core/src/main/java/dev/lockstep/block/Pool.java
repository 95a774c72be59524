package dev.lockstep.block;

import java.util.Queue;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.function.Consumer;
import java.util.function.Supplier;

/// A thread-safe pool of objects that are costly to create and are used by one thread at a time.
public final class Pool<S> {
    /// The number of processors.
    public static final int CORES = Runtime.getRuntime().availableProcessors();

    private final Queue<S> idle;
    private final Supplier<S> make;
    private final Consumer<S> drop;

    /// An operation on a pooled object.
    @FunctionalInterface
    public interface Use<S, T> {
        /// Runs the operation. It need not reset the object.
        T with(S state) throws BlockException;
    }

    /// Creates a pool that keeps at most `idleMax` idle objects, and passes further ones to `drop`.
    public Pool(int idleMax, Supplier<S> make, Consumer<S> drop) {
        idle = new ArrayBlockingQueue<>(idleMax);
        this.make = make;
        this.drop = drop;
    }

    /// Runs an operation with exclusive use of an object.
    public <T> T use(Use<S, T> use) throws BlockException {
        S state = take();
        try {
            return use.with(state);
        } finally {
            giveBack(state);
        }
    }

    /// Returns an object for exclusive use until [#giveBack].
    public S take() {
        S found = idle.poll();
        return found == null ? make.get() : found;
    }

    /// Returns an object to the pool.
    public void giveBack(S state) {
        if (!idle.offer(state)) {
            drop.accept(state);
        }
    }
}
