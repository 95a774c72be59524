package dev.lockstep.block;

import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/// Runs infrequent calls to a file system, such as the creation of a file, without pinning a carrier thread. A hung
/// file system could otherwise stop all virtual threads, including those that would report its time-out.
///
/// Each call of a virtual thread gets a new platform thread, so drives share no limit. The call has neither the
/// caller's locks nor its scoped values. The requests of an open device use its `IoPool` instead.
///
/// @hidden
public final class FileCalls {
    private FileCalls() {}

    /// A call without a result.
    ///
    /// @hidden
    @FunctionalInterface
    public interface Action<X extends Exception> {
        /// Makes the call.
        void run() throws X;
    }

    /// Returns the result of a call, which runs as in [#run].
    ///
    /// @hidden
    @SuppressWarnings("NullAway") // the result is set once the call has returned
    public static <T, X extends Exception> T call(ScopedValue.CallableOp<T, X> call) throws X {
        AtomicReference<T> result = new AtomicReference<>();
        run(() -> result.set(call.call()));
        return result.get();
    }

    /// Runs a call and waits for it, despite interrupts. A platform thread or a simulated one runs it directly.
    ///
    /// @hidden
    @SuppressWarnings("unchecked") // the action throws only X and unchecked exceptions
    public static <X extends Exception> void run(Action<X> action) throws X {
        if (!Thread.currentThread().isVirtual() || Simulation.isActive()) {
            action.run();
            return;
        }
        AtomicReference<@Nullable Throwable> failure = new AtomicReference<>();
        Semaphore done = new Semaphore(0);
        Runnable task = () -> {
            try {
                action.run();
            } catch (Throwable e) {
                failure.set(e);
            }
            done.release();
        };
        try {
            Thread.ofPlatform().daemon().name("lockstep-file").start(task);
        } catch (OutOfMemoryError _) {
            // The process is at its limit of threads, and must still be able to close its files.
            task.run();
        }
        done.acquireUninterruptibly();
        Throwable thrown = failure.get();
        if (thrown instanceof Error error) {
            throw error;
        }
        if (thrown != null) {
            throw (X) thrown;
        }
    }
}
