package dev.lockstep.colo.disk;

import java.io.Closeable;
import java.io.IOException;
import java.time.Duration;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.concurrent.Semaphore;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;

/// Stops volumes at once, and gives up on those whose disks hang. Such a stop continues in the background. If the
/// process ends first, the replica is left as after a crash.
///
/// @hidden
public final class BoundedStop {
    /// The shortest wait, which is three times the default I/O time-out.
    public static final Duration TIMEOUT_MIN = Duration.ofSeconds(30);

    private final Set<String> running = new ConcurrentSkipListSet<>();
    private final Queue<String> failures = new ConcurrentLinkedQueue<>();
    private final Semaphore ended = new Semaphore(0);

    /// Starts the stops.
    ///
    /// @param stops by the name of the volume
    public BoundedStop(Map<String, Closeable> stops, ThreadFactory threads) {
        running.addAll(stops.keySet());
        stops.forEach((name, stop) -> threads.newThread(() -> {
                    try {
                        stop.close();
                    } catch (IOException | RuntimeException e) {
                        failures.add(stops.size() == 1 ? String.valueOf(e.getMessage()) : name + ": " + e.getMessage());
                    } finally {
                        running.remove(name);
                        ended.release();
                    }
                })
                .start());
    }

    /// Whether every stop has ended.
    public boolean isComplete() {
        return running.isEmpty();
    }

    /// Waits until all stops have ended, or none has for a time. An interrupt does not end the wait.
    ///
    /// @param mustComplete whether giving up now would lose data
    /// @throws IOException if a stop has failed or has not ended
    public void await(Duration timeout, BooleanSupplier mustComplete) throws IOException {
        boolean interrupted = false;
        for (boolean waits = true; waits && !isComplete(); ) {
            try {
                boolean exempt = mustComplete.getAsBoolean();
                waits = ended.tryAcquire(timeout.toNanos(), TimeUnit.NANOSECONDS)
                        || exempt
                        || mustComplete.getAsBoolean();
            } catch (InterruptedException _) {
                interrupted = true;
            }
        }
        if (interrupted) {
            Thread.currentThread().interrupt();
        }
        if (!isComplete()) {
            failures.add(
                    "cannot stop %s cleanly: no progress for %d s, probably because the disk hangs; check the kernel's log. The next start recovers as after a crash"
                            .formatted(String.join(", ", running), timeout.toSeconds()));
        }
        if (!failures.isEmpty()) {
            throw new IOException(String.join("; ", failures));
        }
    }
}
