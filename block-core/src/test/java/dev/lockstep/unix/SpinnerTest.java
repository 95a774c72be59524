package dev.lockstep.unix;

import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.api.Test;

class SpinnerTest {
    private static final int REQUESTS = 160;

    private long nowNanos;

    /// Returns how many requests of a steady client are followed by polling, once the spinner has adapted to it.
    private int countPolled(Spinner spinner, int pauseMicros, int workMicros) {
        int polled = 0;
        for (int request = -REQUESTS; request < REQUESTS; request++) {
            boolean polls = spinner.keepsPolling(nowNanos);
            polled += polls && request >= 0 ? 1 : 0;
            nowNanos += pauseMicros * 1000L;
            boolean _ = polls && spinner.keepsPolling(nowNanos);
            nowNanos += workMicros * 1000L;
            spinner.foundWork(nowNanos);
        }
        return polled;
    }

    @Test
    void it_polls_after_short_requests_and_not_after_those_that_wait_for_a_drive() {
        Spinner spinner = new Spinner(Spinner.DEFAULT_SPIN.toNanos(), Spinner.BUSY_GAP_NANOS);
        assertEquals(REQUESTS, countPolled(spinner, 25, 100));
        assertEquals(0, countPolled(spinner, 25, 400));
        assertEquals(REQUESTS, countPolled(spinner, 25, 100));
    }

    @Test
    void a_local_disk_is_polled_after_a_sync_too_unless_there_is_only_one_core() {
        int expected = Runtime.getRuntime().availableProcessors() > 1 ? REQUESTS : 0;
        assertEquals(expected, countPolled(Spinner.afterEveryRequest(Spinner.DEFAULT_SPIN), 25, 900));
    }
}
