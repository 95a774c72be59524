package dev.lockstep.colo.primary;

import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.LockSupport;
import java.util.concurrent.locks.ReentrantLock;

/// Limits resync I/O to a 50 % duty cycle while the guest is active.
///
/// Resync requests run in bursts of about 20 ms, each followed by a pause of the same length. If the
/// guest has issued no request for 500 ms, resync runs at full speed. Thread-safe.
final class ResyncThrottle {
    private static final long BURST_NANOS = TimeUnit.MILLISECONDS.toNanos(20);

    /// The guest counts as idle after this long without a request.
    private static final long IDLE_NANOS = TimeUnit.MILLISECONDS.toNanos(500);

    private volatile boolean guestSeen;

    /// Guards: all that follows.
    private final ReentrantLock lock = new ReentrantLock();

    private final Condition burstEnded = lock.newCondition();
    private int steps;

    /// When the current burst began; between bursts, when the next may begin.
    private long burstNanos = System.nanoTime();

    private long guestNanos = burstNanos - IDLE_NANOS;

    /// Notes a request of the guest. It never blocks.
    void noteGuestRequest() {
        if (!guestSeen) {
            guestSeen = true;
        }
    }

    /// Waits until a step may begin; [#leave] ends it.
    void enter() {
        for (long rest = tryEnter(); rest > 0; rest = tryEnter()) {
            LockSupport.parkNanos(rest);
        }
    }

    /// Returns 0 if the step may begin, or else the nanoseconds until the next burst.
    private long tryEnter() {
        lock.lock();
        try {
            while (steps > 0 && hasGuest() && System.nanoTime() - burstNanos > BURST_NANOS) {
                burstEnded.awaitUninterruptibly();
            }
            long now = System.nanoTime();
            if (burstNanos - now > 0) {
                return burstNanos - now;
            }
            if (steps++ == 0 || !hasGuest()) {
                burstNanos = now;
            }
            return 0;
        } finally {
            lock.unlock();
        }
    }

    void leave() {
        lock.lock();
        try {
            if (--steps == 0) {
                long now = System.nanoTime();
                burstNanos = hasGuest() ? now + (now - burstNanos) : now;
                burstEnded.signalAll();
            }
        } finally {
            lock.unlock();
        }
    }

    private boolean hasGuest() {
        if (guestSeen) {
            guestSeen = false;
            guestNanos = System.nanoTime();
        }
        return System.nanoTime() - guestNanos < IDLE_NANOS;
    }
}
