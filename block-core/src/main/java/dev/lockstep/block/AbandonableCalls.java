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

    private final Set<Running> running = ConcurrentHashMap.newKeySet();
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
        Running started = new Running(call);
        running.add(started);
        BlockException cause = abandoned.get();
        if (cause != null) {
            running.remove(started);
            throw cause.again();
        }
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
        cause = started.isDone ? started.failure : abandoned.get();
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
            isSlow = isSlow || !each.await(timeout.dividedBy(10).toNanos());
            if (each.failure != null) {
                break;
            }
        }
        calls.awaitLate();
        for (Running each : all) {
            if (each.failure != null) {
                throw each.failure.again();
            }
        }
    }

    /// Makes all current and future calls fail for their callers, without blocking. The first cause is kept.
    public void abandon(BlockException cause) {
        abandoned.compareAndSet(null, cause);
        running.forEach(each -> each.waiter.wake());
    }

    /// Waits for the calls that timed out, unless they are abandoned. No call may start meanwhile.
    public void awaitLate() {
        for (Running each : running) {
            boolean _ = each.await(Waiter.UNLIMITED);
        }
    }

    private final class Running implements Runnable {
        private final Call call;
        private final Waiter waiter = new Waiter();

        private volatile @Nullable BlockException failure;
        private volatile boolean isDone;

        Running(Call call) {
            this.call = call;
        }

        /// Returns whether the call ends or is abandoned within a time.
        boolean await(long nanos) {
            return waiter.await(() -> isDone || abandoned.get() != null, nanos);
        }

        @Override
        public void run() {
            try {
                call.run();
            } catch (BlockException e) {
                failure = e;
            } catch (RuntimeException | Error e) {
                failure = new BlockException(Kind.IO, "internal error: " + e, e);
            }
            isDone = true;
            running.remove(this);
            waiter.wake();
        }
    }
}
