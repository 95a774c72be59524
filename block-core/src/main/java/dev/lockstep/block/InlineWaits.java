package dev.lockstep.block;

import java.util.concurrent.atomic.AtomicInteger;

/// Decides whether an event loop may wait for a request inline, or must hand it to another thread. An inline wait
/// blocks the loop; a hand-over wakes two more threads.
///
/// Inline waits pay off only at queue depth 1. To detect concurrency, a request is handed over periodically as a
/// probe. If no other request arrives meanwhile, the following ones are inline, and the interval between probes
/// grows.
///
/// An inline wait is short. After one times out, all requests are handed over for a pause that doubles with each
/// further time-out, so a hung disk takes at most 10 % of the loop's time. A timed-out request is executed twice,
/// so inline waits resume only after a fast probe.
public final class InlineWaits {
    /// The longest inline wait, in nanoseconds.
    public static final long NANOS = 2_000_000;

    private static final long PAUSE_NANOS = 10 * NANOS;

    /// The longest pause is 10 s.
    private static final int LATE_MAX = 9;

    /// Allows up to 1024 inline requests between probes.
    private static final int UNCONTENDED_MAX = 7;

    /// How many probes must run alone after one that did not.
    private static final int CONTENTION_PENALTY = 8;

    /// The handed-over requests in flight.
    private final AtomicInteger underWay = new AtomicInteger();

    // Races on these fields cost only an unnecessary hand-over.

    /// Whether a request has been handed over but has not started.
    private volatile boolean handingOver;

    /// Whether a request arrived while another was in flight.
    private volatile boolean contended;

    /// The inline requests left before the next probe.
    private volatile int alone;

    /// The consecutive probes that ran alone, minus [#CONTENTION_PENALTY] after one that did not.
    private volatile int uncontended;

    /// When the last handed-over request started.
    private volatile long beganNanos;

    private volatile long pausedUntilNanos = System.nanoTime();

    /// The consecutive time-outs.
    private volatile int late;

    /// Returns whether the new request may be awaited inline. If not, or if the wait times out, call [#handsOver].
    public boolean mayWait() {
        int left = alone;
        if (handingOver || underWay.get() > 0) {
            contended = true;
            return false;
        }
        if (left == 0 || System.nanoTime() - pausedUntilNanos < 0) {
            return false;
        }
        alone = left - 1;
        return true;
    }

    /// Records that an inline wait succeeded.
    public void inTime() {
        late = 0;
    }

    /// Records that an inline wait timed out.
    public void late() {
        int times = late;
        alone = 0;
        pausedUntilNanos = System.nanoTime() + (PAUSE_NANOS << times);
        late = Math.min(times + 1, LATE_MAX);
    }

    /// Records that a request is being handed over.
    public void handsOver() {
        handingOver = true;
    }

    /// Records that a handed-over request has started.
    public void begins() {
        underWay.getAndIncrement();
        beganNanos = System.nanoTime();
        handingOver = false;
    }

    /// Records that a handed-over request has completed.
    public void ends() {
        if (underWay.decrementAndGet() == 0) {
            int times = contended ? -CONTENTION_PENALTY : Math.min(uncontended + 1, UNCONTENDED_MAX);
            contended = false;
            uncontended = times;
            alone = times > 0 && System.nanoTime() - beganNanos < NANOS ? 8 << times : 0;
        }
    }
}
