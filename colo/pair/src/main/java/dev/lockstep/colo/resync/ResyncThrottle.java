package dev.lockstep.colo.resync;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.job.RateLimit;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// Admits the steps of one resync in order, under three limits. Thread-safe.
///
/// - **Rate**: the operator's limit.
/// - **Duty cycle**: while the guest is active, steps run in bursts of about 20 ms, each followed by a pause of the
///   same length. If the guest has issued no request for 500 ms, there are no pauses.
/// - **Window**: fewer steps are in flight while they queue for more than 100 ms. On a slow link, the guest's writes
///   and the flushes wait in the same queue.
final class ResyncThrottle {
    /// The largest window. Each step has a buffer of 1 MiB.
    static final int STEPS_MAX = 16;

    /// The smallest window, which keeps the link busy while a reply is on its way.
    static final int STEPS_MIN = 2;

    private static final long QUEUE_NANOS_MAX = TimeUnit.MILLISECONDS.toNanos(100);
    private static final long BURST_NANOS = TimeUnit.MILLISECONDS.toNanos(20);

    /// The guest counts as idle after this long without a request.
    private static final long IDLE_NANOS = TimeUnit.MILLISECONDS.toNanos(500);

    private volatile boolean guestSeen;

    /// Held by the step that is next. The order is fair, because one late step holds back the saved progress.
    private final Semaphore turn = new Semaphore(1, true);

    /// Guards: all that follows.
    private final ReentrantLock lock = new ReentrantLock();

    private final Condition changed = lock.newCondition();
    private final RateLimit rate = new RateLimit();
    private int steps;
    private int window = STEPS_MIN;
    private long fastestStepNanos = Long.MAX_VALUE;
    private @Nullable BlockException aborted;

    /// When the current burst began; between bursts, when the next may begin.
    private long burstNanos = System.nanoTime();

    private long guestNanos = burstNanos - IDLE_NANOS;

    /// Notes a request of the guest. It never blocks.
    void noteGuestRequest() {
        if (!guestSeen) {
            guestSeen = true;
        }
    }

    /// Sets the rate, also for the step that waits.
    ///
    /// @param bytesPerSecond 0 for no limit
    void limitRate(long bytesPerSecond) {
        change(() -> rate.limit(bytesPerSecond));
    }

    /// Fails the steps that wait, and all later ones.
    void abort(BlockException cause) {
        change(() -> aborted = cause);
    }

    /// Waits until a step may begin.
    ///
    /// @param bytes the data that the step copies
    /// @return the argument for [#leave], which ends the step
    long enter(long bytes) throws BlockException {
        turn.acquireUninterruptibly();
        lock.lock();
        try {
            for (long wait = nanosToWait(); wait > 0; wait = nanosToWait()) {
                long _ = changed.awaitNanos(wait);
            }
            rate.take(bytes);
            long now = System.nanoTime();
            if (steps++ == 0 || !hasGuest()) {
                burstNanos = now;
            }
            return now;
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new BlockException(BlockException.Kind.GONE, "the resync was interrupted", e);
        } finally {
            lock.unlock();
            turn.release();
        }
    }

    private long nanosToWait() throws BlockException {
        if (aborted != null) {
            throw aborted.again();
        }
        long now = System.nanoTime();
        boolean burstIsOver = steps > 0 && hasGuest() && now - burstNanos > BURST_NANOS;
        return steps >= window || burstIsOver ? Long.MAX_VALUE : Math.max(burstNanos - now, rate.nanosLeft());
    }

    /// Ends a step.
    void leave(long beganNanos) {
        change(() -> {
            long now = System.nanoTime();
            fastestStepNanos = Math.min(fastestStepNanos, now - beganNanos);
            boolean queued = now - beganNanos - fastestStepNanos > QUEUE_NANOS_MAX;
            window = Math.clamp(queued ? window / 2 : window + 1, STEPS_MIN, STEPS_MAX);
            if (--steps == 0) {
                burstNanos = hasGuest() ? now + (now - burstNanos) : now;
            }
        });
    }

    private void change(Runnable change) {
        lock.lock();
        try {
            change.run();
            changed.signal();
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
