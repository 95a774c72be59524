package dev.lockstep.block;

import dev.lockstep.block.BlockException.Kind;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Executor;
import java.util.function.BooleanSupplier;
import java.util.function.LongSupplier;
import org.jspecify.annotations.Nullable;

/// A call that another thread makes, so that its caller can stop waiting: after a time-out, or at an [Abandonment].
/// Thread-safe, but one thread at a time waits for it. An interrupt ends no wait, and its status is kept.
///
/// The call has neither its caller's locks nor its scoped values. No call to storage can be cancelled, so a caller that
/// stops waiting must not reuse the call's buffers.
public class BackgroundCall<T extends @Nullable Object> implements Runnable {
    /// No time-out.
    public static final Duration UNLIMITED = Duration.ofDays(36_500);

    /// How often a call's progress is checked within its time-out.
    private static final int CHECKS = 10;

    private final IoCall<T, ?> body;
    private final Waiter waiter = new Waiter();
    private volatile boolean isDone;

    /// The outcome, which is written before `isDone`.
    private @Nullable T result;

    private @Nullable Throwable failure;

    /// Creates a call, which the caller then passes to a thread.
    public BackgroundCall(IoCall<T, ?> body) {
        this.body = body;
    }

    /// Starts a call on one of some threads.
    public static <T extends @Nullable Object> BackgroundCall<T> start(Executor threads, IoCall<T, ?> body) {
        BackgroundCall<T> call = new BackgroundCall<>(body);
        threads.execute(call);
        return call;
    }

    /// Starts a call on a virtual thread.
    public static <T extends @Nullable Object> BackgroundCall<T> start(IoCall<T, BlockException> body) {
        return start(Thread::startVirtualThread, body);
    }

    /// Runs an action on a virtual thread, and waits for it as [#joinWithin(Duration)] does.
    public static void runWithin(Duration timeout, IoAction<BlockException> action) throws BlockException {
        boolean _ = start(action.asCall()).joinWithin(timeout);
    }

    /// Runs an action for each item, waits for all, and throws the first failure. The actions run in order until one
    /// takes a tenth of its time-out. The others then start at once, so that their time-outs do not add up.
    public static <I> void runEach(List<I> items, Duration timeout, IoConsumer<I, BlockException> action)
            throws BlockException {
        List<BackgroundCall<Boolean>> calls = new ArrayList<>();
        boolean isSlow = false;
        for (I item : items) {
            IoAction<BlockException> own = () -> action.run(item);
            calls.add(start(own.asCall()));
            isSlow = isSlow || !calls.getLast().await(timeout.toNanos() / CHECKS);
            if (calls.getLast().failure() != null) {
                break;
            }
        }
        calls.forEach(call -> call.await(Waiter.UNLIMITED));
        for (BackgroundCall<Boolean> call : calls) {
            call.throwFailure();
        }
    }

    @Override
    public final void run() {
        Throwable outcome = null;
        try {
            result = body.run();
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

    /// Returns whether the call ends within a time.
    public final boolean await(long nanos) {
        return isDone || waiter.await(this::isDone, nanos);
    }

    /// Returns whether the call ends, or the caller gives it up, within a time.
    ///
    /// @param givesUp is tested again after each [#wake]
    final boolean await(long nanos, BooleanSupplier givesUp) {
        return waiter.await(() -> isDone || givesUp.getAsBoolean(), nanos);
    }

    final void wake() {
        waiter.wake();
    }

    /// Waits without a time-out, and returns or throws what the call has.
    ///
    /// @param <X> the checked exception of the call's body
    @SuppressWarnings({"unchecked", "NullAway"}) // Without a failure, the result is a T.
    public final <X extends Exception> T join() throws X {
        boolean _ = await(Waiter.UNLIMITED);
        return switch (failure) {
            case null -> result;
            case Error e -> throw e;
            default -> throw (X) failure;
        };
    }

    /// Waits for the call, and returns its result.
    ///
    /// @throws BlockException `TIMEOUT`, or the call's failure, even if that is unchecked
    public final T joinWithin(Duration timeout) throws BlockException {
        awaitProgress(timeout, () -> 0, () -> false);
        throwFailure();
        return this.<BlockException>join();
    }

    /// Waits until the call ends or the caller gives it up.
    ///
    /// @throws BlockException `TIMEOUT`, if `progress` has not changed for that long
    final void awaitProgress(Duration timeout, LongSupplier progress, BooleanSupplier givesUp) throws BlockException {
        long seen = progress.getAsLong();
        for (int idle = 0; !await(timeout.toNanos() / CHECKS, givesUp); ) {
            long now = progress.getAsLong();
            idle = now == seen ? idle + 1 : 0;
            seen = now;
            if (idle == CHECKS) {
                throw new BlockException(
                        Kind.TIMEOUT, "no response within %d s".formatted(Math.ceilDiv(timeout.toMillis(), 1000)));
            }
        }
    }

    /// Throws the call's failure, if it has one, as an error of its storage.
    final void throwFailure() throws BlockException {
        switch (failure()) {
            case null -> {}
            case BlockException e -> throw e.again();
            case Throwable e -> throw new BlockException(Kind.IO, "internal error: " + e, e);
        }
    }
}
