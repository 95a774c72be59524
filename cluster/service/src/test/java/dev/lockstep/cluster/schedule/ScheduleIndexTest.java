package dev.lockstep.cluster.schedule;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.backup.Retention;
import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Presence;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.guest.domain.Definition;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.function.Function;
import org.junit.jupiter.api.Test;

class ScheduleIndexTest {
    private static final long HOUR_MS = 3_600_000;
    private static final String RUNS = "schedule-runs/snapshot/volume/data";

    private final CatalogEdit edit = new CatalogEdit().put("guest-volumes/disk", "vm1");

    private Schedule schedule(Target target) {
        Schedule schedule = new Schedule(
                "snapshot", target, 3600, new Schedule.Keep(new Retention(1, 0, 0, 0, 0), "UTC"), Map.of());
        edit.put(ScheduleIndex.key("snapshot", target), schedule);
        return schedule;
    }

    private ScheduleIndex index(String... online) {
        for (String host : List.of("a", "b")) {
            edit.put(new HostRecord(host, "", host + ":1", host + ":2", 0, HostRecord.Mode.ACTIVE));
        }
        for (String volume : List.of("disk", "data", "log")) {
            edit.put(new VolumeRecord(volume, "id-" + volume, 512, 2, List.of("a", "b"), Set.of(), null, null));
        }
        Map<String, Presence> leases = new HashMap<>();
        List.of(online).forEach(host -> leases.put(host, new Presence(1, null, Set.of(), 0)));
        return new ScheduleIndex(
                new ClusterView(Catalog.EMPTY.with(edit), leases, Map.of(), Map.of(), null),
                List.of(new Definition("vm1", "uuid", "", 0, Set.of("disk"), 30, Set.of())),
                (_, _) -> Optional.empty());
    }

    private static RunRecord claimed(long startMs) {
        return RunRecord.never("id-data").claimed(new RunRecord.Claim("a", "token", startMs, 0));
    }

    @Test
    void advised_commands_quote_a_location_for_the_shell() {
        String location = "/mnt/Bob's backups";
        String quoted = "--repo '/mnt/Bob'\\''s backups'";
        Schedule schedule =
                new Schedule("backup", Target.ALL, 3600, schedule(Target.ALL).keep(), Map.of(Schedule.REPO, location));
        assertTrue(schedule.command().endsWith(quoted), schedule.command());
        assertEquals(
                "`lockstep backup restore --all %s --cancel`".formatted(quoted),
                Advice.to(Action.CANCEL_RESTORE).onItem(location).command());
    }

    @Test
    void all_covers_guests_and_other_volumes_that_have_no_schedule_of_their_own() {
        Schedule all = schedule(Target.ALL);
        Schedule _ = schedule(Target.volume("log"));
        assertEquals(
                List.of(Target.guest("vm1"), Target.volume("data")),
                index().tasks(all).stream()
                        .map(ScheduleIndex.Assignment::subject)
                        .toList());
    }

    @Test
    void a_claim_ends_with_its_lease_and_hosts_take_turns_after_a_failure() {
        Schedule schedule = schedule(Target.volume("data"));
        ScheduleIndex.Assignment task = index().tasks(schedule).getFirst();
        edit.put(RUNS, claimed(1));
        assertEquals(Optional.of("a"), index("a", "b").claimant(task));
        assertEquals(Optional.empty(), index("b").claimant(task));
        assertEquals(Optional.of("b"), index("b").runner(task));
        assertEquals(Optional.of("a"), index("a", "b").runner(task));
        edit.put(RUNS, claimed(1).failed(2, "full"));
        assertEquals(Optional.of("b"), index("a", "b").runner(task));
    }

    @Test
    void runs_do_not_drift_and_a_clock_that_was_ahead_does_not_suspend_them() {
        assertEquals(
                6 * HOUR_MS,
                claimed(1)
                        .succeeded(5 * HOUR_MS + 7, 5 * HOUR_MS + 7)
                        .dueMs(schedule(Target.ALL).cadence(), 5 * HOUR_MS + 9));
        assertEquals(
                HOUR_MS,
                claimed(1)
                        .succeeded(900 * HOUR_MS, 900 * HOUR_MS)
                        .dueMs(schedule(Target.ALL).cadence(), HOUR_MS));
    }

    @Test
    void failed_and_overdue_runs_and_a_missing_target_need_attention() {
        Schedule schedule = schedule(Target.volume("data"));
        RunRecord good = claimed(HOUR_MS).succeeded(HOUR_MS, HOUR_MS);
        edit.put(RUNS, good);
        assertEquals(List.of(), index().status(schedule, 3 * HOUR_MS).notes());
        assertNote("is overdue (last success: 1970-01-01T01:00:00Z)", schedule, 3 * HOUR_MS + 1);
        edit.put(RUNS, good.failed(2 * HOUR_MS, "the pool is full"));
        assertNote("the pool is full", schedule, 2 * HOUR_MS);
        assertNote("does not exist", schedule(Target.guest("gone")), 0);
    }

    @Test
    void a_verification_follows_the_backup_that_is_due_with_it() {
        Target data = Target.volume("data");
        Schedule backups =
                new Schedule(Schedule.BACKUP, data, 3600, schedule(data).keep(), Map.of(Schedule.VERIFY_EVERY, "3600"));
        edit.put(ScheduleIndex.key(Schedule.BACKUP, data), backups);
        ScheduleIndex.Assignment task = index().tasks(backups).getFirst();
        RunRecord earlier = claimed(HOUR_MS).succeeded(HOUR_MS, HOUR_MS);
        edit.put(task.key(), earlier).put(task.verification().key(), earlier);
        assertEquals(Long.MAX_VALUE, index().dueMs(task.verification(), 2 * HOUR_MS));
        for (RunRecord ended :
                List.of(earlier.succeeded(2 * HOUR_MS, 2 * HOUR_MS), earlier.failed(2 * HOUR_MS, "full"))) {
            edit.put(task.key(), ended);
            assertEquals(2 * HOUR_MS, index().dueMs(task.verification(), 4 * HOUR_MS));
        }
    }

    @Test
    void a_slow_verification_leaves_one_run_to_prune_and_one_that_never_ends_is_reported() {
        Target data = Target.volume("data");
        Schedule backups =
                new Schedule(Schedule.BACKUP, data, 3600, schedule(data).keep(), Map.of(Schedule.VERIFY_EVERY, "3600"));
        edit.put(ScheduleIndex.key(Schedule.BACKUP, data), backups);
        ScheduleIndex.Assignment task = index().tasks(backups).getFirst();
        RunRecord unpruned = claimed(1).withHealth(BackupHealth.UNKNOWN.withWarning(null, 2));
        edit.put(task.verification().key(), claimed(1).succeeded(HOUR_MS, 3 * HOUR_MS + 9));
        edit.put(task.key(), unpruned.succeeded(3 * HOUR_MS, 3 * HOUR_MS));
        assertEquals(Long.MAX_VALUE, index().dueMs(task.verification(), 4 * HOUR_MS));

        edit.put(task.key(), unpruned.succeeded(6 * HOUR_MS, 6 * HOUR_MS));
        assertEquals(2 * HOUR_MS, index().dueMs(task.verification(), 6 * HOUR_MS));
        assertEquals(List.of(), index().status(backups, 6 * HOUR_MS).notes());
        assertNote("the verification of the backups of the volume 'data' is overdue", backups, 7 * HOUR_MS);
    }

    @Test
    void a_schedule_for_a_renamed_guest_may_shorten_what_its_earlier_one_has_left() {
        Schedule all = schedule(Target.ALL);
        Schedule next =
                new Schedule(Schedule.SNAPSHOT, Target.guest("new"), 3600, all.keep(), Map.of()).boundTo("uuid");
        assertFalse(new RetentionScope(Catalog.EMPTY.with(edit), next).mayShorten());
        Schedule old = new Schedule(Schedule.SNAPSHOT, Target.guest("old"), 7200, all.keep(), Map.of()).boundTo("uuid");
        for (CatalogEdit left : List.of(
                new CatalogEdit().put(ScheduleIndex.key(old.kind(), old.target()), old),
                new CatalogEdit()
                        .put(RetentionScope.key(old.kind(), old.target()), new RetentionScope.Removed(old, 1)))) {
            assertTrue(new RetentionScope(Catalog.EMPTY.with(edit).with(left), next).mayShorten());
        }
    }

    @Test
    void a_retention_spares_what_it_reaches_without_a_command() {
        Schedule all = schedule(Target.ALL);
        Target guest = Target.guest("vm1");
        Target disk = Target.volume("disk");
        Function<Schedule, RetentionScope> scope = it -> new RetentionScope(Catalog.EMPTY.with(edit), it);
        RunRecord runs = RunRecord.never("uuid").dueSince(7);
        assertEquals(0, scope.apply(all).keptUntilMs(guest, runs));
        assertEquals(0, scope.apply(all).formerKeptUntilMs(disk));

        Schedule shorter = new Schedule(Schedule.SNAPSHOT, guest, 60, all.keep(), Map.of()).boundTo("uuid");
        edit.put(ScheduleIndex.key(Schedule.SNAPSHOT, guest), shorter);
        assertEquals(Long.MAX_VALUE, scope.apply(shorter).formerKeptUntilMs(disk), "a volume joins");
        assertEquals(Long.MAX_VALUE, scope.apply(all).keptUntilMs(guest, runs), "a run is under way");
        assertEquals(7, scope.apply(all).keptUntilMs(Target.guest("renamed"), runs));
        assertEquals(
                7,
                scope.apply(all).keptUntilMs(guest, RunRecord.never("namesake").dueSince(7)));
    }

    private void assertNote(String text, Schedule schedule, long nowMs) {
        List<Note> notes = index().status(schedule, nowMs).notes();
        assertTrue(notes.size() == 1 && notes.getFirst().text().contains(text), notes::toString);
    }
}
