package dev.lockstep.block;

import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/// A call that another thread makes, and its outcome. Thread-safe, but one thread at a time waits for it.
///
/// No call to storage can be cancelled. A caller that stops waiting must therefore not reuse the call's buffers.
public class BackgroundCall implements Runnable {
    private final FileCalls.Action<?> body;
    private final Waiter waiter = new Waiter();
    private volatile boolean isDone;

    /// Written before `isDone`.
    private @Nullable Throwable failure;

    /// Creates a call, which the caller then passes to a thread.
    public BackgroundCall(FileCalls.Action<?> body) {
        this.body = body;
    }

    @Override
    public final void run() {
        Throwable outcome = null;
        try {
            body.run();
        } catch (Throwable e) {
            outcome = e;
        }
        complete(outcome);
    }

    /// Ends the call.
    ///
    /// @param outcome null for success
    protected void complete(@Nullable Throwable outcome) {
        failure = outcome;
        isDone = true;
        waiter.wake();
    }

    public final boolean isDone() {
        return isDone;
    }

    /// Returns what the call has thrown; null if it has succeeded or is still running.
    public final @Nullable Throwable failure() {
        return isDone ? failure : null;
    }

    /// Returns whether the call ends, or a condition holds, within a time. An interrupt does not end the wait, and its
    /// status is kept.
    ///
    /// @param givesUp is tested again after each [#wake]
    final boolean await(long nanos, BooleanSupplier givesUp) {
        return waiter.await(() -> isDone || givesUp.getAsBoolean(), nanos);
    }

    final void wake() {
        waiter.wake();
    }

    /// Waits for the call, and throws what it has thrown.
    ///
    /// @param <X> the checked exception of the call's body
    @SuppressWarnings("unchecked")
    public final <X extends Exception> void join() throws X {
        boolean _ = isDone || await(Waiter.UNLIMITED, () -> false);
        switch (failure) {
            case null -> {}
            case Error e -> throw e;
            default -> throw (X) failure;
        }
    }
}
