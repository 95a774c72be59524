package dev.lockstep.block;

import dev.lockstep.block.BlockException.Kind;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.LongSupplier;
import org.jspecify.annotations.Nullable;

/// Runs calls to storage that may hang on threads of their own, so that the callers can stop waiting. Thread-safe.
///
/// A request cannot be cancelled, so an abandoned call continues in the background. It must not use its caller's
/// buffers.
@SuppressWarnings("InvalidBlockTag")
public final class AbandonableCalls {
    /// No time-out.
    public static final Duration UNLIMITED = Duration.ofDays(36_500);

    /// How often a call's progress is checked within its time-out.
    private static final int CHECKS = 10;

    /// The calls that are running for [#run], and those in [#join].
    private final Set<BackgroundCall> running = ConcurrentHashMap.newKeySet();
    private final AtomicReference<@Nullable BlockException> abandoned = new AtomicReference<>();

    /// A call to storage.
    @FunctionalInterface
    public interface Call {
        /// Runs the call.
        void run() throws BlockException;
    }

    /// Runs a call and waits for it. An interrupt does not end the wait; the interrupt status is preserved.
    ///
    /// @throws BlockException the call's error, `TIMEOUT`, or the cause given to [#abandon]
    public void run(Duration timeout, Call call) throws BlockException {
        run(timeout, () -> 0, call);
    }

    /// Runs a call and waits for it. The time-out begins again whenever `progress` is seen to have changed.
    public void run(Duration timeout, LongSupplier progress, Call call) throws BlockException {
        throwIfAbandoned();
        start(timeout, progress, call);
    }

    /// Awaits a request as [#run] awaits a call. If the calls are abandoned, it is awaited in the background.
    public void await(Duration timeout, Pending request) throws BlockException {
        start(timeout, () -> 0, request::await);
    }

    private void start(Duration timeout, LongSupplier progress, Call call) throws BlockException {
        Running started = new Running(call);
        running.add(started);
        Thread.startVirtualThread(started);
        long seen = progress.getAsLong();
        for (int idle = 0; !started.await(timeout.toNanos() / CHECKS); ) {
            long now = progress.getAsLong();
            idle = now == seen ? idle + 1 : 0;
            seen = now;
            if (idle == CHECKS) {
                throw new BlockException(
                        Kind.TIMEOUT, "no response within %d s".formatted(Math.ceilDiv(timeout.toMillis(), 1000)));
            }
        }
        if (!started.isDone()) {
            throwIfAbandoned();
        }
        started.throwFailure();
    }

    /// Waits without a time-out for a call that the caller has started, and returns false if it is abandoned first.
    public boolean join(BackgroundCall call) {
        if (!call.isDone()) {
            running.add(call);
            boolean _ = call.await(Waiter.UNLIMITED, this::isAbandoned);
            running.remove(call);
        }
        return call.isDone();
    }

    /// Whether [#abandon] has been called.
    public boolean isAbandoned() {
        return abandoned.get() != null;
    }

    /// Throws the cause of [#abandon], if that has been called.
    public void throwIfAbandoned() throws BlockException {
        BlockException cause = abandoned.get();
        if (cause != null) {
            throw cause.again();
        }
    }

    /// An action on one of several pieces of storage.
    public interface Action<T> {
        /// Runs the action.
        void run(T item) throws BlockException;
    }

    /// Runs an action for each item, waits for all, and throws the first failure. The actions run in order until one
    /// takes a tenth of its time-out. The others then start at once, so that their time-outs do not add up.
    public static <T> void overlapIfSlow(List<T> items, Duration timeout, Action<T> action) throws BlockException {
        AbandonableCalls calls = new AbandonableCalls();
        List<Running> all = items.stream()
                .map(it -> calls.new Running(() -> action.run(it)))
                .toList();
        boolean isSlow = false;
        for (Running each : all) {
            calls.running.add(each);
            Thread.startVirtualThread(each);
            isSlow = isSlow || !each.await(timeout.toNanos() / 10);
            if (each.failure() != null) {
                break;
            }
        }
        calls.awaitLate();
        for (Running each : all) {
            each.throwFailure();
        }
    }

    /// Makes all current and future calls fail for their callers, without blocking. The first cause is kept.
    public void abandon(BlockException cause) {
        abandoned.compareAndSet(null, cause);
        running.forEach(BackgroundCall::wake);
    }

    /// Waits for the calls that timed out, unless they are abandoned. No call may start meanwhile.
    public void awaitLate() {
        for (BackgroundCall each : running) {
            boolean _ = each.await(Waiter.UNLIMITED, this::isAbandoned);
        }
    }

    private final class Running extends BackgroundCall {
        Running(Call call) {
            super(call::run);
        }

        @Override
        protected void complete(@Nullable Throwable outcome) {
            super.complete(outcome);
            running.remove(this);
        }

        /// Returns whether the call ends or is abandoned within a time.
        boolean await(long nanos) {
            return await(nanos, AbandonableCalls.this::isAbandoned);
        }

        void throwFailure() throws BlockException {
            switch (failure()) {
                case null -> {}
                case BlockException e -> throw e.again();
                case Throwable e -> throw new BlockException(Kind.IO, "internal error: " + e, e);
            }
        }
    }
}
