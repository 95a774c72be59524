package dev.lockstep.colo.primary;

import static dev.lockstep.colo.primary.SessionBurst.ATTACHMENTS_MIN;
import static dev.lockstep.colo.primary.SessionBurst.GAP_NANOS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import org.junit.jupiter.api.Test;

class SessionBurstTest {
    @Test
    void only_many_attachments_in_quick_succession_delay_a_resync() {
        SessionBurst burst = new SessionBurst();
        long now = 0;
        for (int i = 1; i < ATTACHMENTS_MIN; i++) {
            burst.attaching(now += GAP_NANOS / 2);
            assertEquals(0, burst.remainingNanos(now));
        }
        assertFalse(burst.isRecent(now));
        burst.attaching(now);
        assertEquals(GAP_NANOS, burst.remainingNanos(now));
        assertEquals(0, burst.remainingNanos(now += GAP_NANOS));

        burst.attaching(now);
        assertEquals(0, burst.remainingNanos(now));
        assertTrue(burst.isRecent(now));
        assertFalse(burst.isRecent(now + 100 * GAP_NANOS));
    }
}
