package dev.lockstep.block.graph;

import dev.lockstep.block.Uninterruptible;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BooleanSupplier;

/// Counts the requests in flight through a [Gate], and blocks new ones while it is quiesced.
final class Turnstile {
    /// The sign bit of [#state]; the other bits count the requests in flight.
    private static final long SHUT = Long.MIN_VALUE;

    /// Holds the shut bit and the request count in one word, so that entering is one atomic operation. A request
    /// that finds the bit set after incrementing undoes its increment.
    private final AtomicLong state = new AtomicLong();

    /// Guards: shutters, every change of the shut bit, and what the gate changes while it is shut.
    /// Conditions: `changed` wakes requests that wait for an open gate and callers of
    /// [#awaitQuiet].
    final ReentrantLock lock = new ReentrantLock();

    private final Condition changed = lock.newCondition();
    private int shutCount;

    /// Counts a request, unless the gate is shut.
    boolean tryEnter() {
        if (state.getAndIncrement() >= 0) {
            return true;
        }
        leave();
        return false;
    }

    void leave() {
        if (state.decrementAndGet() == SHUT) {
            wakeAll();
        }
    }

    /// Wakes all waiting threads so that they check their conditions again.
    void wakeAll() {
        lock.lock();
        try {
            changed.signalAll();
        } finally {
            lock.unlock();
        }
    }

    /// Waits until the gate is open, or until `givesUp` is true after a [#wakeAll].
    void awaitOpen(BooleanSupplier givesUp) {
        lock.lock();
        try {
            while (shutCount > 0 && !givesUp.getAsBoolean()) {
                changed.awaitUninterruptibly();
            }
        } finally {
            lock.unlock();
        }
    }

    long inFlight() {
        return state.get() & ~SHUT;
    }

    void shut() {
        lock.lock();
        try {
            if (shutCount++ == 0) {
                state.getAndUpdate(word -> word | SHUT);
            }
        } finally {
            lock.unlock();
        }
    }

    void open() {
        lock.lock();
        try {
            if (shutCount == 0) {
                throw new IllegalStateException("the gate is not shut");
            }
            if (--shutCount == 0) {
                state.getAndUpdate(word -> word & ~SHUT);
                changed.signalAll();
            }
        } finally {
            lock.unlock();
        }
    }

    /// Waits until nothing is in flight, or until the gate is opened.
    ///
    /// @return whether it is quiesced and drained
    boolean awaitQuiet() {
        lock.lock();
        try {
            while (shutCount > 0 && inFlight() != 0) {
                changed.awaitUninterruptibly();
            }
            return shutCount > 0;
        } finally {
            lock.unlock();
        }
    }

    /// Waits until nothing is in flight, or until [System#nanoTime] reaches `deadline`. An interrupt does not end
    /// the wait; the interrupt status is preserved.
    ///
    /// @return whether the gate is drained
    boolean awaitQuiet(long deadline) {
        lock.lock();
        try {
            return Uninterruptible.await(() -> {
                long left = deadline - System.nanoTime();
                while (inFlight() != 0 && left > 0) {
                    left = changed.awaitNanos(left);
                }
                return inFlight() == 0;
            });
        } finally {
            lock.unlock();
        }
    }
}
