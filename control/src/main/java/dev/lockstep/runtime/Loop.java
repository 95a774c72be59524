package dev.lockstep.runtime;

import java.io.IOException;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Runs a task again and again on a virtual thread: after the delay that it returns, or when woken. A task that fails
/// is repeated with a growing delay.
public final class Loop implements AutoCloseable {
    /// The delay of a task that runs only when woken.
    public static final Duration UNTIL_WOKEN = Duration.ofDays(1);

    private static final Duration RETRY_MIN = Duration.ofMillis(10);
    private static final Duration RETRY_MAX = Duration.ofSeconds(1);
    private static final Duration STOP_TIMEOUT = Duration.ofSeconds(10);
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    public interface Step {
        /// Returns the delay until the next run.
        Duration run() throws IOException, InterruptedException;
    }

    private final String name;
    private final Logger log;
    private final Step step;
    private final Notifier wakeUps = new Notifier();
    private final AtomicBoolean woken = new AtomicBoolean();
    private volatile @Nullable Task<?> running;
    private volatile boolean stopped;
    private volatile @Nullable Exception failure;

    /// Creates a loop that does not run yet, and that writes to the cluster's log.
    ///
    /// @param name the subject of its log messages
    public Loop(String name, Step step) {
        this(name, LOG, step);
    }

    private Loop(String name, Logger log, Step step) {
        this.log = log;
        this.name = name;
        this.step = step;
    }

    public void start() {
        running = Task.run(name, this::run);
    }

    /// Starts a loop whose first run follows a delay.
    public static Loop startAfter(Duration delay, String name, Logger log, Step step) {
        Loop loop = new Loop(name, log, step);
        loop.running = Task.run(name, () -> {
            loop.pause(delay);
            loop.run();
        });
        return loop;
    }

    private void pause(Duration time) throws InterruptedException {
        boolean _ = wakeUps.await(() -> woken.getAndSet(false), time);
    }

    private void run() throws InterruptedException {
        Backoff backoff = new Backoff(RETRY_MIN, RETRY_MAX);
        while (!stopped) {
            Duration delay;
            try {
                delay = step.run();
                failure = null;
                backoff.reset();
            } catch (IOException | RuntimeException e) {
                delay = backoff.next();
                report(e, delay.equals(RETRY_MAX) || e instanceof RuntimeException);
            }
            pause(delay);
        }
    }

    /// An I/O failure that the quick retries overcome is normal, as while another host starts its replica.
    private void report(Exception thrown, boolean lasting) {
        String message = describe(thrown);
        boolean isNew = !message.equals(fault());
        if (lasting && !stopped) {
            failure = thrown;
            if (isNew) {
                log.warn("{}: {}", name, message, thrown instanceof IOException ? null : thrown);
                return;
            }
        }
        log.debug("{}: {}", name, message);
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
        woken.set(true);
        wakeUps.signal();
    }

    /// Ends the loop after the current run. It does not interrupt, which would close the files that the task uses.
    public void stop() {
        stopped = true;
        wake();
    }

    /// Waits for the end of the last run after [#stop], without a time-out. An interrupt does not end the wait.
    public void awaitStopped() {
        Task<?> task = running;
        if (task != null) {
            task.joinUninterruptibly();
        }
    }

    /// Ends the loop, and waits a limited time for the current run.
    @Override
    public void close() {
        closeAll(List.of(this));
    }

    /// Ends loops, and waits for their current runs as long as for one.
    public static void closeAll(Collection<Loop> loops) {
        loops.forEach(Loop::stop);
        Deadline deadline = Deadline.after(STOP_TIMEOUT);
        try {
            for (Loop loop : loops) {
                Task<?> task = loop.running;
                boolean _ = task != null && task.join(deadline.left());
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }
}
