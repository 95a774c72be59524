package dev.lockstep.nbd;

import dev.lockstep.block.Closer;
import java.nio.channels.Channel;
import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/// Runs an action on its own thread unless the deadline is closed before it expires.
public final class Deadline implements AutoCloseable {
    private final CountDownLatch finished = new CountDownLatch(1);
    private volatile boolean expired;

    /// Starts the timer.
    public Deadline(Duration time, Runnable action) {
        Thread.startVirtualThread(() -> runUnlessFinished(time, action));
    }

    /// Returns a deadline that closes the channel when it expires, which aborts any blocked operation on it.
    public static Deadline closing(Duration time, Channel channel) {
        return new Deadline(time, () -> Closer.closeQuietly(channel));
    }

    private void runUnlessFinished(Duration time, Runnable action) {
        try {
            if (!finished.await(time.toNanos(), TimeUnit.NANOSECONDS)) {
                expired = true;
                action.run();
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }

    /// Returns whether the deadline has expired.
    public boolean hasExpired() {
        return expired;
    }

    @Override
    public void close() {
        finished.countDown();
    }
}
