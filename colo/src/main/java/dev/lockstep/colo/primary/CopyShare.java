package dev.lockstep.colo.primary;

import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.LockSupport;
import java.util.concurrent.locks.ReentrantLock;

/// Leaves the disks and the link to a guest for half of the time while they are copied: after each
/// burst of steps none begins for as long as the burst took. A guest that rests is left nothing.
final class CopyShare {
    private static final long BURST_NANOS = TimeUnit.MILLISECONDS.toNanos(20);

    /// After so long without a request a guest counts as resting.
    private static final long IDLE_NANOS = TimeUnit.MILLISECONDS.toNanos(500);

    private volatile boolean guestSeen;

    /// Guards: all that follows.
    private final ReentrantLock lock = new ReentrantLock();

    private final Condition burstEnded = lock.newCondition();
    private int steps;

    /// When the burst began that is under way, or else when the next one may.
    private long burstNanos = System.nanoTime();

    private long guestNanos = burstNanos - IDLE_NANOS;

    /// Notes a request of the guest. It never blocks.
    void guestAsks() {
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

    /// @return how many nanoseconds the guest has left; 0 if the step has begun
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
