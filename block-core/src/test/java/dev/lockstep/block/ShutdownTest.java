package dev.lockstep.block;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

class ShutdownTest {
    private static final Duration SHORT = Duration.ofMillis(10);

    private final Semaphore disk = new Semaphore(0);
    private final Shutdown stop = new Shutdown(
            Map.of("vm1", disk::acquireUninterruptibly), Thread.ofVirtual().factory());

    @Test
    void a_stop_that_hangs_is_reported_and_continues() throws IOException {
        String message = String.valueOf(assertThrows(IOException.class, () -> stop.await(SHORT, Map::of, () -> false))
                .getMessage());
        assertTrue(message.contains("cannot stop vm1 cleanly"), message);
        assertFalse(stop.isComplete());
        disk.release();
    }

    @Test
    void a_stop_that_must_complete_outlasts_the_time_out() throws IOException {
        AtomicInteger asked = new AtomicInteger();
        stop.await(SHORT, Map::of, () -> {
            if (asked.incrementAndGet() == 3) {
                disk.release();
            }
            return true;
        });
        assertTrue(stop.isComplete());
    }
}
