package dev.lockstep.repagent.hub;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.journal.StartPoint;
import java.time.Instant;
import java.util.List;
import org.junit.jupiter.api.Test;

class TimelineTest {
    private static StartPoint at(long second, String name) {
        return new StartPoint(second, Instant.ofEpochSecond(second), false, name);
    }

    @Test
    void points_are_counted_from_the_oldest_until_now() {
        List<StartPoint> points = List.of(at(100, ""), at(101, "upgrade"), at(125, ""));
        assertEquals(
                new Timeline(
                        "vm1",
                        100_000,
                        140_000,
                        10_000,
                        List.of(2, 0, 1, 0),
                        List.of(new Timeline.Named("upgrade", 101_000, false))),
                Timeline.of("vm1", points, Instant.ofEpochMilli(139_999), 4));
    }

    @Test
    void clocks_that_disagree_lose_no_point() {
        assertEquals(
                List.of(1, 0, 1),
                Timeline.of("vm1", List.of(at(12, ""), at(10, "")), Instant.EPOCH, 100)
                        .counts());
        assertEquals(
                List.of(), Timeline.of("vm1", List.of(), Instant.EPOCH, 100).counts());
    }
}
