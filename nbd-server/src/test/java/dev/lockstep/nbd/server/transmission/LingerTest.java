package dev.lockstep.nbd.server.transmission;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import org.junit.jupiter.api.Test;

/// A server ends at a moment when it has answered everything.
class LingerTest {
    private final Linger linger = new Linger();

    @Test
    void a_client_that_was_busy_a_moment_ago_is_waited_for() {
        long before = System.nanoTime();
        linger.answered(1);
        linger.answered(0);
        linger.interrupt(0, before + Linger.BUSY_NANOS / 2);
        assertTrue(linger.isNeeded());
    }

    @Test
    void one_that_has_rested_since_is_not() {
        linger.answered(1);
        linger.answered(0);
        linger.interrupt(0, System.nanoTime() + Linger.BUSY_NANOS);
        assertFalse(linger.isNeeded());
    }
}
