package dev.lockstep.cluster.guest;

import java.io.IOException;
import java.time.Duration;
import java.util.Objects;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Runs one piece of work at a time on a virtual thread. After work that has failed or asks for a pause, work
/// with an equal key waits for 1 to 16 seconds. One thread calls its methods.
final class PacedTask {
    interface Work {
        /// Returns whether it may be repeated at once.
        boolean run() throws IOException, InterruptedException;
    }

    private record Pause(Object key, long untilNanos, long nanos, String error) {}

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.guest");
    private static final long FIRST_NANOS = Duration.ofSeconds(1).toNanos();
    private static final long LONGEST_NANOS = Duration.ofSeconds(16).toNanos();

    private final String subject;
    private final Runnable ended;
    private @Nullable Thread thread;
    private volatile boolean busy;
    private volatile @Nullable Pause pause;

    /// @param subject the prefix of log messages
    /// @param ended runs after each piece of work
    PacedTask(String subject, Runnable ended) {
        this.subject = subject;
        this.ended = ended;
    }

    /// Starts work, unless other work is running or this work must wait.
    void offer(Object key, Work work) {
        if (busy) {
            return;
        }
        Pause last = pause;
        if (last == null || !last.key().equals(key) || System.nanoTime() - last.untilNanos() >= 0) {
            busy = true;
            thread = Thread.ofVirtual().name("guest-task").start(() -> run(key, work));
        }
    }

    private void run(Object key, Work work) {
        try {
            if (!work.run()) {
                pause(key, "");
            }
        } catch (IOException | RuntimeException e) {
            if (!Thread.currentThread().isInterrupted()) {
                pause(key, Objects.requireNonNullElse(e.getMessage(), e.toString()));
            }
        } catch (InterruptedException _) {
            // The service is stopping.
        } finally {
            busy = false;
            ended.run();
        }
    }

    private void pause(Object key, String error) {
        long now = System.nanoTime();
        Pause last = pause;
        Pause recent = last != null && last.key().equals(key) && now - last.untilNanos() < LONGEST_NANOS ? last : null;
        if (!error.isEmpty() && (recent == null || !recent.error().equals(error))) {
            LOG.warn("{}: {}", subject, error);
        }
        long nanos = recent == null ? FIRST_NANOS : Math.min(2 * recent.nanos(), LONGEST_NANOS);
        pause = new Pause(key, now + nanos, nanos, error);
    }

    boolean isBusy() {
        return busy;
    }

    void interrupt() {
        if (thread != null) {
            thread.interrupt();
        }
    }
}
