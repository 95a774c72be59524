package dev.lockstep.cluster.plan;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.pool.RepairRecord;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.scrub.ScrubRecord;
import dev.lockstep.scrub.ScrubRecord.Pass;
import dev.lockstep.scrub.ScrubSchedule;
import dev.lockstep.scrub.ScrubSettings;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class ScrubScheduleTest {
    private static final ScrubSettings DEFAULT = Catalog.EMPTY.scrubSettings();
    private static final long MINUTE = Duration.ofMinutes(1).toMillis();
    private static final long DAY = Duration.ofDays(1).toMillis();
    private static final long NOW = 1000 * DAY;

    private static long due(long completedMs, Pass last, Pass current) {
        return ScrubPriority.dueMs(DEFAULT, new ScrubRecord(completedMs, last, current), NOW, NOW);
    }

    @Test
    void the_schedule_follows_the_stored_record_and_not_the_start_of_the_service() {
        assertEquals(NOW + 10 * MINUTE, due(0, Pass.NEW, Pass.NEW));
        assertEquals(NOW + DAY, due(NOW - 6 * DAY, Pass.NEW, Pass.NEW));
        assertEquals(NOW + 60 * MINUTE, due(NOW, new Pass(1, 0, 4096, List.of()), Pass.NEW));
        assertEquals(NOW, due(0, Pass.NEW, new Pass(1, 0, 0, List.of())), "a scrub that is under way");
        assertEquals(NOW, due(NOW + 100 * DAY, Pass.NEW, Pass.NEW), "a wrong clock");
    }

    private static Membership inSync(String... hosts) {
        List<Member> members = Stream.of("a", "b", "c")
                .map(it -> new Member(it, it + ":1", it + ":2"))
                .toList();
        return new Membership(1, "a", members, Set.of(hosts), Set.of(), 0, Set.of());
    }

    @Test
    void a_new_difference_waits_for_all_members_and_a_known_one_for_a_further_member() {
        Membership all = inSync("a", "b", "c");
        assertFalse(ScrubPriority.isUrgent(ScrubRecord.NONE, inSync("a", "b"), true, 4096));
        assertTrue(ScrubPriority.isUrgent(ScrubRecord.NONE, all, false, 4096));
        assertFalse(ScrubPriority.isUrgent(ScrubRecord.NONE, all, true, 0));
        ScrubRecord known = new ScrubRecord(NOW, new Pass(1, 0, 4096, List.of()), Pass.NEW);
        assertFalse(ScrubPriority.isUrgent(known, all, false, 4096));
        assertTrue(ScrubPriority.isUrgent(known, all, true, 0));
    }

    @Test
    void only_new_damage_on_a_failing_drive_calls_for_an_early_scrub() {
        ScrubRecord record = new ScrubRecord(NOW - MINUTE, Pass.NEW, Pass.NEW);
        assertTrue(ScrubPriority.isEndangered(record, new RepairRecord(100, 100, 1, NOW), NOW));
        assertFalse(ScrubPriority.isEndangered(record, new RepairRecord(100, 1, 1, NOW), NOW));
        assertFalse(ScrubPriority.isEndangered(record, new RepairRecord(100, 100, 1, NOW - DAY), NOW));
        assertFalse(ScrubPriority.isEndangered(record, new RepairRecord(100, 100, 1, NOW + DAY), NOW), "a wrong clock");
    }

    @Test
    void the_pause_keeps_the_rate_and_yields_to_slow_disks() {
        assertEquals(Duration.ofMillis(900), ScrubSchedule.pause(DEFAULT, 32 << 20, Duration.ofMillis(100)));
        assertEquals(Duration.ofSeconds(3), ScrubSchedule.pause(DEFAULT, 1 << 20, Duration.ofSeconds(3)));
    }

    @Test
    void a_scrub_is_overdue_after_a_missed_interval_unless_scrubbing_is_off() {
        ScrubRecord old = new ScrubRecord(NOW - 16 * DAY, Pass.NEW, Pass.NEW);
        assertTrue(ScrubSchedule.isOverdue(DEFAULT, old.completedMs(), NOW));
        assertFalse(ScrubSchedule.isOverdue(DEFAULT, old.completedMs(), NOW - 2 * DAY));
        assertFalse(ScrubSchedule.isOverdue(new ScrubSettings(0, 1 << 20), old.completedMs(), NOW));
    }

    @Test
    void invalid_settings_are_reported_and_do_not_stop_the_scrubbing() {
        Catalog catalog = Catalog.of(Map.of(Catalog.SCRUB, "{\"bytesPerSecond\": 0}"));
        assertTrue(catalog.faults().containsKey(Catalog.SCRUB));
        assertEquals(DEFAULT, catalog.scrubSettings());
    }
}
