package dev.lockstep.colo;

import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BooleanSupplier;

/// Lets threads wait for a condition on volatile state. The thread that changes the state calls [#signal].
///
/// @hidden
public final class Signal {
    private final ReentrantLock lock = new ReentrantLock();
    private final Condition changed = lock.newCondition();

    /// Wakes the waiting threads, which test their conditions again.
    public void signal() {
        lock.lock();
        try {
            changed.signalAll();
        } finally {
            lock.unlock();
        }
    }

    /// Waits until a condition holds or the time-out has expired. An interrupt is kept and does not end the wait.
    ///
    /// @param condition must not block
    /// @return whether the condition holds
    public boolean await(BooleanSupplier condition, long timeoutNanos) {
        boolean interrupted = false;
        long begin = System.nanoTime();
        try {
            while (true) {
                try {
                    return awaitInterruptibly(condition, timeoutNanos - (System.nanoTime() - begin));
                } catch (InterruptedException _) {
                    interrupted = true;
                }
            }
        } finally {
            if (interrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    /// Waits until a condition holds or the time-out has expired.
    ///
    /// @param condition must not block
    /// @return whether the condition holds
    public boolean awaitInterruptibly(BooleanSupplier condition, long timeoutNanos) throws InterruptedException {
        lock.lock();
        try {
            for (long left = timeoutNanos; !condition.getAsBoolean(); left = changed.awaitNanos(left)) {
                if (left <= 0) {
                    return false;
                }
            }
            return true;
        } finally {
            lock.unlock();
        }
    }
}
