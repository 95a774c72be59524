package dev.lockstep.colo.resync;

import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;

/// Repeats a blocking task on a virtual thread, with a pause before each run. The task is never interrupted.
///
/// @hidden
public final class Periodic {
    private final CountDownLatch stopping = new CountDownLatch(1);
    private final Semaphore stopped = new Semaphore(0);

    public Periodic(String name, Duration pause, Runnable task) {
        this(name, pause, () -> {
            task.run();
            return pause;
        });
    }

    /// @param task returns the pause before its next run
    public Periodic(String name, Duration first, Supplier<Duration> task) {
        Thread.ofVirtual().name(name).start(() -> repeat(first, task));
    }

    private void repeat(Duration first, Supplier<Duration> task) {
        try {
            Duration pause = first;
            while (!stopping.await(pause.toNanos(), TimeUnit.NANOSECONDS)) {
                pause = task.get();
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        } finally {
            stopped.release();
        }
    }

    /// Prevents further runs. It does not block.
    public void stop() {
        stopping.countDown();
    }

    /// Waits for the end of the last run. Call it once, after [#stop].
    void awaitStopped() {
        stopped.acquireUninterruptibly();
    }
}
