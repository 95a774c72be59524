package dev.lockstep.runtime;

import dev.lockstep.block.Uninterruptible;
import java.time.Duration;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;

/// Lets threads wait for a condition on volatile state, by the clock of the [HostRuntime]. The thread that changes the
/// state calls [#signal]. Thread-safe.
public final class Notifier {
    private final Queue<Thread> waiting = new ConcurrentLinkedQueue<>();

    /// Reveals a signal whose wake-up a condition has consumed while it waited for a lock.
    private final AtomicLong signals = new AtomicLong();

    /// Wakes the waiting threads, which test their conditions again.
    public void signal() {
        signals.incrementAndGet();
        waiting.forEach(LockSupport::unpark);
    }

    /// Waits until a condition holds or the time-out has expired, and returns whether it holds. An interrupt is kept
    /// and does not end the wait.
    public boolean awaitUninterruptibly(BooleanSupplier condition, long timeoutNanos) {
        long deadline = Time.nanos() + Math.max(0, timeoutNanos);
        return Uninterruptible.await(() -> awaitUntil(condition, deadline));
    }

    /// Waits until a condition holds or the time-out has expired, and returns whether it holds.
    public boolean await(BooleanSupplier condition, Duration timeout) throws InterruptedException {
        return awaitUntil(condition, Time.nanos() + timeout.toNanos());
    }

    private boolean awaitUntil(BooleanSupplier condition, long deadline) throws InterruptedException {
        waiting.add(Thread.currentThread());
        try {
            for (long seen = signals.get(); !condition.getAsBoolean(); seen = signals.get()) {
                long left = deadline - Time.nanos();
                if (Thread.interrupted()) {
                    throw new InterruptedException();
                } else if (left <= 0) {
                    return false;
                } else if (seen == signals.get()) {
                    HostRuntime.CURRENT.park(left);
                }
            }
            return true;
        } finally {
            waiting.remove(Thread.currentThread());
        }
    }
}
