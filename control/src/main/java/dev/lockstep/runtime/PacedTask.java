package dev.lockstep.runtime;

import java.io.IOException;
import java.time.Duration;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Runs one piece of work at a time as a [Task]. After work that has failed or asks for a pause, work
/// with an equal key waits for 1 to 16 seconds. One thread calls its methods.
public final class PacedTask {
    private record Pause(Object key, long untilNanos, String error) {}

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.guest");
    private static final Duration PAUSE_MIN = Duration.ofSeconds(1);
    private static final Duration PAUSE_MAX = Duration.ofSeconds(16);

    private final String subject;
    private final Runnable ended;

    /// Used only by the thread of the running work.
    private final Backoff backoff = new Backoff(PAUSE_MIN, PAUSE_MAX);

    private @Nullable Task<?> task;
    private volatile boolean busy;
    private volatile @Nullable Pause pause;

    /// @param subject the prefix of log messages
    /// @param ended runs after each piece of work
    public PacedTask(String subject, Runnable ended) {
        this.subject = subject;
        this.ended = ended;
    }

    /// Starts work, unless other work is running or this work must wait. Its result is whether it may be
    /// repeated at once.
    public void offer(Object key, Task.Work<Boolean> work) {
        if (busy) {
            return;
        }
        Pause last = pause;
        if (last == null || !last.key().equals(key) || Time.nanos() - last.untilNanos() >= 0) {
            busy = true;
            task = Task.run(subject, () -> run(key, work));
        }
    }

    private void run(Object key, Task.Work<Boolean> work) throws InterruptedException {
        try {
            if (!work.run()) {
                pause(key, "");
            }
        } catch (IOException | RuntimeException e) {
            if (!Thread.currentThread().isInterrupted()) {
                pause(key, Loop.describe(e));
            }
        } finally {
            busy = false;
            ended.run();
        }
    }

    private void pause(Object key, String error) {
        long now = Time.nanos();
        Pause last = pause;
        Pause recent =
                last != null && last.key().equals(key) && now - last.untilNanos() < PAUSE_MAX.toNanos() ? last : null;
        if (!error.isEmpty() && (recent == null || !recent.error().equals(error))) {
            LOG.warn("{}: {}", subject, error);
        }
        if (recent == null) {
            backoff.reset();
        }
        pause = new Pause(key, now + backoff.next().toNanos(), error);
    }

    public boolean isBusy() {
        return busy;
    }

    public void interrupt() {
        if (task != null) {
            task.interrupt();
        }
    }
}
