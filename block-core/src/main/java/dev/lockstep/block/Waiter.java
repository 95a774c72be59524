package dev.lockstep.block;

import dev.lockstep.unix.Watchdog;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/// Lets one thread at a time wait, with a time-out, for a call that usually ends within microseconds. Thread-safe.
///
/// A virtual thread's timer wakes another thread, which costs more than a cached write. A wait that is longer than
/// the interval of the [Watchdog] therefore gets a timer only after that has found it.
public final class Waiter {
    /// No time-out, in nanoseconds.
    public static final long UNLIMITED = Long.MAX_VALUE;

    /// A wait that is woken for another reason within this time still needs no timer.
    private static final long UNTIMED_NANOS = 1_000_000;

    private volatile @Nullable Thread thread;

    /// Makes the waiting thread test its condition, which the caller has changed.
    public void wake() {
        LockSupport.unpark(thread);
    }

    /// Returns whether a condition holds within a time. An interrupt does not end the wait, and its status is kept.
    public boolean await(BooleanSupplier condition, long nanos) {
        thread = Thread.currentThread();
        long began = System.nanoTime();
        boolean interrupted = false;
        boolean holds = condition.getAsBoolean();
        for (long waited = 0; !holds && waited < nanos; ) {
            if (nanos == UNLIMITED) {
                LockSupport.park(this);
            } else if (waited > UNTIMED_NANOS || Simulation.isActive() || !Watchdog.tryPark(nanos)) {
                LockSupport.parkNanos(this, nanos - waited);
            }
            interrupted |= Thread.interrupted();
            waited = System.nanoTime() - began;
            holds = condition.getAsBoolean();
        }
        thread = null;
        if (interrupted) {
            Thread.currentThread().interrupt();
        }
        return holds;
    }
}
