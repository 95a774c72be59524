package dev.lockstep.colo.resync;

import static dev.lockstep.colo.resync.SessionBurst.ATTACHMENTS_MIN;
import static dev.lockstep.colo.resync.SessionBurst.GAP_NANOS;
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
            burst.attached(now);
            assertEquals(0, burst.remainingNanos(now));
        }
        assertFalse(burst.isRecent(now));
        burst.attaching(now);
        burst.attached(now);
        assertEquals(GAP_NANOS, burst.remainingNanos(now));
        assertEquals(0, burst.remainingNanos(now += GAP_NANOS));

        burst.attaching(now);
        burst.attached(now);
        assertEquals(0, burst.remainingNanos(now));
        assertTrue(burst.isRecent(now));
        assertFalse(burst.isRecent(now + 100 * GAP_NANOS));
    }

    @Test
    void a_burst_lasts_until_its_queued_attachments_have_ended() {
        SessionBurst burst = new SessionBurst();
        for (int i = 0; i < ATTACHMENTS_MIN; i++) {
            burst.attaching(0);
        }
        long now = 100 * GAP_NANOS;
        for (int i = 0; i < ATTACHMENTS_MIN; i++) {
            assertEquals(GAP_NANOS, burst.remainingNanos(now));
            burst.attached(now);
        }
        assertEquals(0, burst.remainingNanos(now));
        assertTrue(burst.isRecent(now));
    }
}
