package dev.lockstep.cluster.loop;

import java.io.IOException;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Runs a task again and again on a virtual thread: after the delay that it returns, or when woken. A task that fails
/// is repeated with a growing delay.
///
/// @hidden
public final class Loop implements AutoCloseable {
    /// The delay of a task that runs only when woken.
    public static final Duration UNTIL_WOKEN = Duration.ofDays(1);

    private static final Duration RETRY_MIN = Duration.ofMillis(10);
    private static final Duration RETRY_MAX = Duration.ofSeconds(1);
    private static final Duration STOP_TIMEOUT = Duration.ofSeconds(10);
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    public interface Task {
        /// Returns the delay until the next run.
        Duration run() throws IOException, InterruptedException;
    }

    private final Semaphore wakeUps = new Semaphore(0);
    private final Thread thread;
    private volatile boolean stopped;
    private volatile @Nullable Exception failure;

    /// Creates a loop that does not run yet.
    ///
    /// @param name the subject of its log messages
    public Loop(String name, Task task) {
        thread = Thread.ofVirtual().name(name).unstarted(() -> run(name, task));
    }

    public void start() {
        thread.start();
    }

    private void run(String name, Task task) {
        Backoff backoff = new Backoff(RETRY_MIN, RETRY_MAX);
        try {
            while (!stopped) {
                Duration delay;
                try {
                    delay = task.run();
                    failure = null;
                    backoff.reset();
                } catch (IOException | RuntimeException e) {
                    delay = backoff.next();
                    report(name, e, delay.equals(RETRY_MAX));
                }
                if (wakeUps.tryAcquire(delay.toNanos(), TimeUnit.NANOSECONDS)) {
                    wakeUps.drainPermits();
                }
            }
        } catch (InterruptedException _) {
            // The loop was cancelled.
        }
    }

    /// A failure that the quick retries overcome is normal, as while another host starts its replica.
    private void report(String name, Exception thrown, boolean lasting) {
        String message = describe(thrown);
        boolean isNew = !message.equals(fault());
        if (lasting && !stopped) {
            failure = thrown;
            if (isNew) {
                LOG.warn("{}: {}", name, message, thrown instanceof IOException ? null : thrown);
                return;
            }
        }
        LOG.debug("{}: {}", name, message);
    }

    /// Returns the text of a task's failure.
    public static String describe(Exception failure) {
        return Objects.requireNonNullElse(failure.getMessage(), failure.toString());
    }

    /// Returns the exception with which the task keeps failing; null if it does not.
    public @Nullable Exception failure() {
        return failure;
    }

    /// Returns why the task keeps failing; null if it does not.
    public @Nullable String fault() {
        Exception last = failure;
        return last == null ? null : describe(last);
    }

    /// Runs the task soon, or once more if it is running.
    public void wake() {
        wakeUps.release();
    }

    /// Ends the loop after the current run. It does not interrupt, which would close the files that the task uses.
    public void stop() {
        stopped = true;
        wake();
    }

    /// Ends the loop, and waits a limited time for the current run.
    @Override
    public void close() {
        closeAll(List.of(this));
    }

    /// Ends loops, and waits for their current runs as long as for one.
    public static void closeAll(Collection<Loop> loops) {
        loops.forEach(Loop::stop);
        long deadline = System.nanoTime() + STOP_TIMEOUT.toNanos();
        try {
            for (Loop loop : loops) {
                boolean _ = loop.thread.isAlive() && loop.thread.join(Duration.ofNanos(deadline - System.nanoTime()));
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }
}
