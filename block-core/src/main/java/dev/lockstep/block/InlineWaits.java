package dev.lockstep.block;

import java.util.concurrent.atomic.AtomicInteger;

/// Says whether an event loop may await a request itself, which others must wait for meanwhile.
/// Handing it over wakes two more threads.
///
/// That is right while there is one request at a time: several are better done at once. So now and
/// then one is handed over all the same, and the next ones are not if no other came meanwhile; the
/// longer that goes on, the more they are.
///
/// The wait is short. After a late one, all are handed over for a while, and for twice as long
/// after each that follows: what hangs takes a tenth of the loop's time at first, and soon none. What was
/// awaited in vain is done twice, so none is awaited either until one that was handed over was quick.
public final class InlineWaits {
    /// The longest wait.
    public static final long NANOS = 2_000_000;

    private static final long PAUSE_NANOS = 10 * NANOS;

    /// The longest pause is 10 s.
    private static final int LATE_MAX = 9;

    /// Up to 1024 in a row are not handed over.
    private static final int CALM_MAX = 7;

    /// So many have to be under way alone after one that was not.
    private static final int CROWD = 8;

    /// Requests that were handed over and have begun.
    private final AtomicInteger underWay = new AtomicInteger();

    // Threads that race to set these cost a detour.

    /// One was handed over and has not begun.
    private volatile boolean handingOver;

    /// Another request came while one was under way.
    private volatile boolean crowded;

    /// How many are not handed over before the next one is.
    private volatile int alone;

    /// How many were handed over in a row that were alone, less [#CROWD] after one that was not.
    private volatile int calm;

    /// When the last one began that was handed over.
    private volatile long beganNanos;

    private volatile long pausedUntilNanos = System.nanoTime();

    /// How many were late in a row.
    private volatile int late;

    /// Whether the request that has just come may be awaited. If not, or if that comes to nothing,
    /// call [#handsOver].
    public boolean mayWait() {
        int left = alone;
        if (handingOver || underWay.get() > 0) {
            crowded = true;
            return false;
        }
        if (left == 0 || System.nanoTime() - pausedUntilNanos < 0) {
            return false;
        }
        alone = left - 1;
        return true;
    }

    /// A request that was awaited has ended.
    public void inTime() {
        late = 0;
    }

    /// A request that was awaited has not ended.
    public void late() {
        int times = late;
        alone = 0;
        pausedUntilNanos = System.nanoTime() + (PAUSE_NANOS << times);
        late = Math.min(times + 1, LATE_MAX);
    }

    /// A request is being handed over.
    public void handsOver() {
        handingOver = true;
    }

    /// A request begins that was handed over.
    public void begins() {
        underWay.getAndIncrement();
        beganNanos = System.nanoTime();
        handingOver = false;
    }

    /// It has ended.
    public void ends() {
        if (underWay.decrementAndGet() == 0) {
            int times = crowded ? -CROWD : Math.min(calm + 1, CALM_MAX);
            crowded = false;
            calm = times;
            alone = times > 0 && System.nanoTime() - beganNanos < NANOS ? 8 << times : 0;
        }
    }
}
