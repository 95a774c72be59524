package dev.lockstep.colo.disk;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import org.junit.jupiter.api.Test;

class IoWatchdogTest {
    @Test
    void repairs_extend_a_time_out_but_not_for_ever() {
        Duration timeout = Duration.ofMillis(200);
        IoWatchdog watchdog = new IoWatchdog(timeout);
        long began = System.nanoTime();
        try (var _ = watchdog.begin("disk", WatchedDisk.Failure.NO_RANGE)) {
            await().until(() -> {
                watchdog.extend();
                return watchdog.poll().isPresent();
            });
        }
        assertTrue(System.nanoTime() - began > 6 * timeout.toNanos());
    }
}
