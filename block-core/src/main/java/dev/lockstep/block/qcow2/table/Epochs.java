package dev.lockstep.block.qcow2.table;

import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;

/// Epoch-based reclamation: detects when all requests that began before some point have ended.
///
/// A request uses the host cluster that it looked up without a lock. After a cluster is unmapped, a new
/// epoch begins. Once all earlier epochs have drained, the cluster is unused.
public final class Epochs {
    /// The sign bit of a count: the epoch has ended and cannot be entered.
    private static final long OVER = Long.MIN_VALUE;

    private volatile Epoch current = new Epoch();

    /// A span of time, and the requests that began in it.
    public static final class Epoch {
        private final AtomicLong state = new AtomicLong();
        private final CountDownLatch quiet = new CountDownLatch(1);

        /// Ends one request.
        public void leave() {
            if (state.decrementAndGet() == OVER) {
                quiet.countDown();
            }
        }

        /// Returns whether the epoch and all its requests have ended.
        boolean isQuiet() {
            return quiet.getCount() == 0;
        }

        /// Waits until [#isQuiet], and returns false after a time-out or an interrupt.
        boolean awaitQuiet(Duration timeout) {
            try {
                return quiet.await(timeout.toNanos(), TimeUnit.NANOSECONDS);
            } catch (InterruptedException _) {
                Thread.currentThread().interrupt();
                return false;
            }
        }
    }

    /// Registers a request, which must call [Epoch#leave].
    public Epoch enter() {
        while (true) {
            Epoch epoch = current;
            if (epoch.state.getAndIncrement() >= 0) {
                return epoch;
            }
            epoch.leave();
        }
    }

    /// Ends the current epoch and begins the next. Only one thread may call this at a time.
    ///
    /// @return the epoch that ended
    Epoch next() {
        Epoch before = current;
        current = new Epoch();
        if (before.state.updateAndGet(count -> count | OVER) == OVER) {
            before.quiet.countDown();
        }
        return before;
    }
}
