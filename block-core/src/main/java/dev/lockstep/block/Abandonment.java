package dev.lockstep.block;

import java.time.Duration;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.LongSupplier;
import org.jspecify.annotations.Nullable;

/// Ends all waits for the [BackgroundCall]s to one piece of storage, as the cancellation of a job must. Thread-safe.
public final class Abandonment {
    /// The calls that are awaited, and those that were given up and may still run.
    private final Set<BackgroundCall<?>> calls = ConcurrentHashMap.newKeySet();

    private final AtomicReference<@Nullable BlockException> cause = new AtomicReference<>();

    /// Runs an action on a virtual thread and waits for it, unless the storage is abandoned.
    ///
    /// @throws BlockException the action's failure, `TIMEOUT`, or the cause given to [#abandon]
    public void run(Duration timeout, IoAction<BlockException> action) throws BlockException {
        run(timeout, () -> 0, action);
    }

    /// Runs an action with a time-out that begins again whenever `progress` is seen to have changed.
    public void run(Duration timeout, LongSupplier progress, IoAction<BlockException> action) throws BlockException {
        throwIfAbandoned();
        start(timeout, progress, action);
    }

    /// Awaits a request with a time-out. If the storage is abandoned, it is awaited in the background.
    public void await(Duration timeout, Pending request) throws BlockException {
        start(timeout, () -> 0, request::await);
    }

    private void start(Duration timeout, LongSupplier progress, IoAction<BlockException> action) throws BlockException {
        BackgroundCall<Boolean> call = BackgroundCall.start(action.asCall());
        calls.add(call);
        try {
            call.awaitProgress(timeout, progress, this::isAbandoned);
        } catch (BlockException late) {
            calls.removeIf(BackgroundCall::isDone);
            throw late;
        }
        calls.remove(call);
        if (!call.isDone()) {
            throwIfAbandoned();
        }
        call.throwFailure();
    }

    /// Waits without a time-out for a call, and returns false if the storage is abandoned first.
    public boolean await(BackgroundCall<?> call) {
        if (!call.isDone()) {
            calls.add(call);
            boolean _ = call.await(Waiter.UNLIMITED, this::isAbandoned);
            calls.remove(call);
        }
        return call.isDone();
    }

    /// Waits for the calls that timed out, unless the storage is abandoned. No call may start meanwhile.
    public void awaitLate() {
        calls.forEach(this::await);
    }

    /// Makes all current and future calls fail for their callers, without blocking. The first cause is kept.
    public void abandon(BlockException why) {
        cause.compareAndSet(null, why);
        calls.forEach(BackgroundCall::wake);
    }

    public boolean isAbandoned() {
        return cause.get() != null;
    }

    /// Throws the cause of [#abandon], if that has been called.
    public void throwIfAbandoned() throws BlockException {
        BlockException why = cause.get();
        if (why != null) {
            throw why.again();
        }
    }
}
