package dev.lockstep.unix;

import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.api.Test;

class SpinnerTest {
    private static final int REQUESTS = 160;

    private final Spinner spinner = new Spinner(Spinner.DEFAULT_SPIN.toNanos());
    private long nowNanos;

    /// Returns how many requests of a steady client are followed by polling, once the spinner has adapted to it.
    private int countPolled(int pauseMicros, int workMicros) {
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
        assertEquals(REQUESTS, countPolled(25, 100));
        assertEquals(0, countPolled(25, 400));
        assertEquals(REQUESTS, countPolled(25, 100));
    }
}
