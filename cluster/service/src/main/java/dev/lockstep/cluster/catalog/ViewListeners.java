package dev.lockstep.cluster.catalog;

import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicBoolean;

/// The listeners for changes of a host's view. Thread-safe.
///
/// Most listeners examine every volume, and a failover changes the membership record of every volume. Such changes are
/// therefore reported together, which keeps the work from growing with the square of the number of volumes.
final class ViewListeners {
    /// With fewer volumes, every change is reported at once.
    static final int VOLUMES_MIN = 32;

    private static final long DELAY_MILLIS_PER_VOLUME = 4;
    private static final long DELAY_MILLIS_MAX = 1000;

    private final List<Runnable> listeners = new CopyOnWriteArrayList<>();
    private final AtomicBoolean due = new AtomicBoolean();

    void add(Runnable listener) {
        listeners.add(listener);
    }

    /// Runs the listeners on this thread.
    void report() {
        listeners.forEach(Runnable::run);
    }

    /// Runs the listeners within a second, after a change of only membership or scrub records.
    void reportSoon(int volumes) {
        if (volumes < VOLUMES_MIN) {
            report();
        } else if (!due.getAndSet(true)) {
            Task<?> _ = Task.run("view listeners", () -> {
                Time.sleep(Duration.ofMillis(Math.min(DELAY_MILLIS_MAX, volumes * DELAY_MILLIS_PER_VOLUME)));
                due.set(false);
                report();
            });
        }
    }
}
