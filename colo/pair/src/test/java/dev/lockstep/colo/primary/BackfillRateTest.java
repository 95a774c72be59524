package dev.lockstep.colo.primary;

import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class BackfillRateTest {
    @ParameterizedTest
    @CsvSource({"1, 1, 1000", "5, 3, 600", "1024, 512, 500"})
    void a_step_of_whole_pieces_keeps_the_rate(long rateMib, long stepMib, long stepMs) {
        BackfillRate rate = new BackfillRate();
        rate.set(rateMib << 20);
        assertEquals(stepMib << 20, rate.stepBytes());
        assertEquals(stepMs, rate.stepTime().toMillis());
    }
}
