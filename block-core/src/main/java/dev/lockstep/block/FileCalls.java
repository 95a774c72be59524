package dev.lockstep.block;

import java.util.concurrent.Executor;
import java.util.concurrent.Semaphore;
import org.jspecify.annotations.Nullable;

/// Runs infrequent calls to a file system, such as the creation of a file, without pinning a carrier thread. A hung
/// file system could otherwise stop all virtual threads, including those that would report its time-out.
///
/// Each call of a virtual thread gets a new platform thread, so drives share no limit. The call has neither the
/// caller's locks nor its scoped values. The requests of an open device use its `IoPool` instead.
public final class FileCalls {
    private FileCalls() {}

    /// A call with a result.
    @FunctionalInterface
    public interface Call<T extends @Nullable Object, X extends Exception> {
        /// Makes the call.
        T run() throws X;
    }

    /// A call without a result.
    @FunctionalInterface
    public interface Action<X extends Exception> {
        /// Makes the call.
        void run() throws X;
    }

    /// Runs a call as [#call] does.
    public static <X extends Exception> void run(Action<X> action) throws X {
        boolean _ = call(() -> {
            action.run();
            return true;
        });
    }

    /// Runs a call and waits for its result, despite interrupts. A platform thread or a simulated one runs it directly.
    public static <T, X extends Exception> T call(Call<T, X> call) throws X {
        return !Thread.currentThread().isVirtual() || Simulation.isActive()
                ? call.run()
                : callOn(FileCalls::startThread, call);
    }

    /// Runs a call on an executor, and waits for its result, despite interrupts.
    public static <T extends @Nullable Object, X extends Exception> T callOn(Executor threads, Call<T, X> call)
            throws X {
        Task<T, X> task = new Task<>(call);
        threads.execute(task);
        return task.await();
    }

    private static void startThread(Runnable task) {
        try {
            Thread.ofPlatform().daemon().name("lockstep-file").start(task);
        } catch (OutOfMemoryError _) {
            // The process is at its limit of threads, and must still be able to close its files.
            task.run();
        }
    }

    /// A submitted call. `done` publishes its result.
    private static final class Task<T extends @Nullable Object, X extends Exception> implements Runnable {
        private final Call<T, X> call;
        private final Semaphore done = new Semaphore(0);
        private @Nullable T result;
        private @Nullable Throwable failure;

        Task(Call<T, X> call) {
            this.call = call;
        }

        @Override
        public void run() {
            try {
                result = call.run();
            } catch (Throwable e) {
                failure = e;
            }
            done.release();
        }

        @SuppressWarnings({"NullAway", "unchecked"}) // the call returns a T, or throws an X or an unchecked exception
        T await() throws X {
            done.acquireUninterruptibly();
            return switch (failure) {
                case null -> result;
                case Error e -> throw e;
                default -> throw (X) failure;
            };
        }
    }
}
