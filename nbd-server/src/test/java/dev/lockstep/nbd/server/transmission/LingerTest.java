package dev.lockstep.nbd.server.transmission;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import org.junit.jupiter.api.Test;

/// Tests how long a closing server waits for a client after answering all of its requests.
class LingerTest {
    private final Linger linger = new Linger();

    @Test
    void the_server_waits_for_a_recently_active_client() {
        long before = System.nanoTime();
        linger.answered(1);
        linger.answered(0);
        linger.interrupt(0, before + Linger.BUSY_NANOS / 2);
        assertTrue(linger.isNeeded());
    }

    @Test
    void the_server_does_not_wait_for_an_idle_client() {
        linger.answered(1);
        linger.answered(0);
        linger.interrupt(0, System.nanoTime() + Linger.BUSY_NANOS);
        assertFalse(linger.isNeeded());
    }
}
