package dev.lockstep.colo.replication;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.Test;

class WriteThrottleTest {
    private static final long SLOW_NANOS = TimeUnit.MILLISECONDS.toNanos(10);

    private final WriteThrottle throttle = new WriteThrottle();

    @Test
    void a_disk_that_stays_slow_is_flushed_a_limited_number_of_times_with_delayed_writes() {
        List<Boolean> delayed = new ArrayList<>();
        throttle.converge(() -> {
            delayed.add(throttle.isActive());
            return flushSlowly();
        });
        assertEquals(List.of(false, true, true, true, true, true, true, true), delayed);

        long begin = System.nanoTime();
        throttle.pause();
        assertTrue(System.nanoTime() - begin >= SLOW_NANOS);

        throttle.lift();
        assertFalse(throttle.isActive());
    }

    @Test
    void a_failed_flush_delays_no_write() {
        throttle.converge(() -> !flushSlowly());
        assertFalse(throttle.isActive());
    }

    private static boolean flushSlowly() {
        for (long end = System.nanoTime() + SLOW_NANOS; end - System.nanoTime() > 0; ) {
            LockSupport.parkNanos(end - System.nanoTime());
        }
        return true;
    }
}
