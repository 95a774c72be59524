package dev.lockstep.scrub;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.scrub.ScrubRecord.Pass;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;

/// The schedule of one disk, which takes three steps. Each [#start] is a new process, whose first step needs no pause.
class ScrubTest implements Scrub.Disk {
    private final List<Long> offsets = new ArrayList<>();
    private Instant now = Instant.parse("2027-01-01T00:00:00Z");
    private String stored = new ScrubRecord(now.toEpochMilli(), Pass.NEW, Pass.NEW).format();
    private @Nullable String obstacle;
    private boolean fails;
    private Runnable duringStep = () -> {};

    @Override
    public String name() {
        return "disk";
    }

    @Override
    public ScrubRecord load() {
        return ScrubRecord.parse(stored);
    }

    @Override
    public void store(ScrubRecord record) {
        stored = record.format();
    }

    @Override
    public @Nullable String obstacle() {
        return obstacle;
    }

    @Override
    public Scrub.Step step(Pass pass, long dataBytesMax) throws IOException {
        if (fails) {
            throw new IOException("no answer");
        }
        duringStep.run();
        offsets.add(pass.endBytes());
        return new Scrub.Step(pass.plus(pass.endBytes() + 1, 10, 0, List.of()), 1, pass.endBytes() == 2);
    }

    private Scrub start() {
        Scrub scrub = new Scrub(this, () -> now);
        scrub.schedule(ScrubSettings.MONTHLY);
        return scrub;
    }

    private void runDays(int days) {
        for (int day = 0; day < days; day++) {
            now = now.plus(Duration.ofDays(1));
            start().advance();
        }
    }

    @Test
    void a_server_that_is_restarted_daily_scrubs_once_a_month() {
        runDays(29);
        assertEquals(List.of(), offsets);
        runDays(2);
        assertEquals(2, start().status().progressBytes());
        runDays(11);
        assertEquals(List.of(0L, 1L, 2L), offsets);
        assertEquals(new ScrubStatus(Duration.ofDays(10).toSeconds(), 30, 0, 0, false, null), start().status());
    }

    @Test
    void a_difference_that_is_left_does_not_shorten_the_interval() {
        start().complete(new Pass(3, 0, 4096, List.of()));
        runDays(29);
        assertEquals(List.of(), offsets);
        assertEquals(4096, start().status().differingBytes());
    }

    @Test
    void each_jump_of_the_clock_costs_one_scrub() {
        for (long days : List.of(3650, -7300)) {
            offsets.clear();
            now = now.plus(Duration.ofDays(days));
            runDays(20);
            assertEquals(List.of(0L, 1L, 2L), offsets);
        }
    }

    @Test
    void a_scrub_waits_for_an_obstacle_and_is_overdue_if_it_keeps_failing() {
        obstacle = "degraded";
        runDays(70);
        assertEquals("degraded", start().status().obstacle());
        assertFalse(start().status().overdue());

        obstacle = null;
        fails = true;
        Scrub scrub = start();
        scrub.advance();
        assertEquals("the last step has failed: no answer", scrub.status().obstacle());
        assertTrue(scrub.status().overdue());
        assertEquals(List.of(), offsets);
    }

    @Test
    void a_verification_that_completes_during_a_step_ends_the_scrub() {
        runDays(30);
        Scrub scrub = start();
        duringStep = () -> scrub.complete(new Pass(3, 7, 0, List.of()));
        scrub.advance();
        scrub.save();
        assertEquals(new ScrubStatus(0L, 7, 0, 0, false, null), start().status());
    }

    @Test
    void an_invalid_record_counts_as_none() {
        for (String text : List.of("", "1 2 3", "1 2 3 4 -5 6 7", "1 2 3 4 5 6 99999999999999999999")) {
            assertEquals(ScrubRecord.NONE, ScrubRecord.parse(text));
        }
    }
}
