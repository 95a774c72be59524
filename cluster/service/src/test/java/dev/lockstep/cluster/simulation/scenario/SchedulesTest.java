package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertRejected;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.backup.Repository;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Slow;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.backup.BackupCalls;
import dev.lockstep.cluster.backup.Destination;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.ScheduleCalls;
import dev.lockstep.cluster.schedule.ScheduleRequest;
import dev.lockstep.cluster.schedule.ScheduleStatus;
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.cluster.simulation.SimulatedFileServer.Condition;
import dev.lockstep.cluster.simulation.scenario.BackupsTest.Backups;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotStatus;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalTime;
import java.time.ZoneId;
import java.time.temporal.ChronoUnit;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;

/// Schedules that change, and repositories that hang or are slow.
@Slow
class SchedulesTest {
    private static final long YEAR_SECONDS = 365 * 86_400;

    private static ScheduleRequest request(@Nullable String volume, long seconds, int keepLast) {
        return new ScheduleRequest(volume, null, seconds, keepLast, 0, 0, 0, 0, "UTC", null);
    }

    private static String destination(Backups backups) {
        return RecordJson.text(new Destination(backups.directory().toString(), null, null));
    }

    private static ScheduleStatus set(Backups backups, ScheduleRequest request, long verifySeconds)
            throws IOException, InterruptedException {
        return backups.client()
                .call(
                        BackupCalls.SCHEDULE,
                        new BackupCalls.SetSchedule(
                                request, destination(backups), false, false, verifySeconds, null, false, 0));
    }

    private static void setServer(Backups backups, Condition condition) {
        backups.cluster().site().fileServer(backups.directory()).setCondition(condition);
    }

    /// Hangs the repository while a run has pinned its snapshot.
    private static void hangDuringRun(Backups backups) throws IOException, InterruptedException {
        setServer(backups, Condition.SLOW);
        var _ = backups.client().call(ScheduleCalls.RUN, new ScheduleCalls.Run(Schedule.BACKUP, VOLUME, null, true));
        var _ = await(
                () -> backups.snapshots(Snapshot.Owner.BACKUP),
                it -> it.toString().contains("a backup on"));
        setServer(backups, Condition.HUNG);
    }

    @Test
    void a_hung_run_is_reported_and_does_not_hold_up_another_location() throws IOException {
        BackupsTest.run(backups -> {
            var _ = backups.set(3, 0, false);
            hangDuringRun(backups);
            backups.cluster().awaitAttention("bravo", "first does not respond");
            Backups spare = new Backups(
                    backups.cluster(), backups.client(), backups.directory().resolveSibling("spare"));
            var _ = spare.set(3, 0, false);
            spare.awaitHealthy();
            assertEquals(1, spare.snapshots(Snapshot.Owner.BACKUP).size());
            assertRejected("does not respond", () -> backups.set(3, 0, false));

            setServer(backups, Condition.WORKING);
            spare.backUp(false);
            assertFalse(spare.lastIsFull(), "the abandoned run leaves its successor's snapshot");
        });
    }

    @Test
    void a_hung_repository_is_reported_between_runs_and_fails_a_run_in_the_end() throws IOException {
        BackupsTest.run(backups -> {
            var _ = backups.set(3, 0, false);
            setServer(backups, Condition.HUNG);
            backups.cluster().awaitAttention("bravo", "first does not respond");
            setServer(backups, Condition.WORKING);
            backups.awaitHealthy();

            hangDuringRun(backups);
            Time.sleep(Duration.ofMinutes(9));
            assertEquals(0, backups.runs().failures());
            var _ = await(backups::runs, it -> it.failures() > 0);
            setServer(backups, Condition.WORKING);
            backups.awaitHealthy();
            assertEquals(2, backups.ids().size());
        });
    }

    @Test
    void a_reader_that_keeps_runs_from_pruning_is_reported() throws IOException {
        BackupsTest.run(backups -> {
            var _ = backups.set(1, 0, false);
            try (Repository _ = Repository.open(
                    Destination.of(backups.root(), Target.volume(VOLUME)), Repository.Access.READ, null)) {
                for (int run = 0; run < 3; run++) {
                    backups.awaitHealthy();
                    backups.backUp(true);
                }
                backups.cluster().awaitAttention("bravo", "the last 3 runs could not prune");
            }
            backups.backUp(true);
            backups.awaitHealthy();
        });
    }

    private static ScheduleStatus setSnapshots(Backups backups, ScheduleRequest request)
            throws IOException, InterruptedException {
        return backups.client().call(ScheduleCalls.SET_SNAPSHOTS, new ScheduleCalls.SetSnapshots(request, false));
    }

    private static List<String> scheduled(Backups backups) throws IOException, InterruptedException {
        return backups.snapshots(Snapshot.Owner.SCHEDULE).stream()
                .map(SnapshotStatus::name)
                .toList();
    }

    @Test
    void no_change_of_schedules_prunes_existing_backups_without_a_warning() throws IOException {
        BackupsTest.run(backups -> {
            assertNull(backups.set(9, 0, false).warning());
            backups.backUp(true);
            assertNull(backups.set(10, 0, false).warning());
            assertNotNull(backups.set(9, 0, false).warning());
            var _ = set(backups, request(null, YEAR_SECONDS, 1), 0);
            var _ = backups.client()
                    .call(ScheduleCalls.REMOVE, new ScheduleCalls.Selection(Schedule.BACKUP, VOLUME, null));
            backups.backUp(true);
            backups.backUp(true);
            assertEquals(List.of(1, 2, 4), backups.ids());

            assertNotNull(set(backups, request(null, YEAR_SECONDS - 1, 1), 0).warning());
            assertNotNull(set(backups, request(VOLUME, YEAR_SECONDS, 2), 0).warning());
            var _ = backups.client()
                    .call(ScheduleCalls.REMOVE, new ScheduleCalls.Selection(Schedule.BACKUP, null, null));
            backups.backUp(true);
            assertEquals(List.of(4, 5), backups.ids());
        });
    }

    @Test
    void the_schedule_for_all_keeps_the_snapshots_of_a_removed_one() throws IOException {
        BackupsTest.run(backups -> {
            assertNull(setSnapshots(backups, request(VOLUME, 5, 99)).warning());
            var _ = await(() -> scheduled(backups), it -> it.size() == 3);
            var _ = backups.client()
                    .call(ScheduleCalls.REMOVE, new ScheduleCalls.Selection(Schedule.SNAPSHOT, VOLUME, null));
            List<String> kept = scheduled(backups);
            var _ = setSnapshots(backups, request(null, 5, 1));
            Time.sleep(Duration.ofSeconds(20));
            assertTrue(await(() -> scheduled(backups), it -> it.size() == kept.size() + 1)
                    .containsAll(kept));
            assertNotNull(setSnapshots(backups, request(VOLUME, 5, 1)).warning());
            var _ = await(() -> scheduled(backups), it -> it.size() == 1);
        });
    }

    @Test
    void the_snapshot_of_a_restore_counts_towards_no_limit() throws IOException {
        BackupsTest.run(backups -> {
            var _ = backups.set(9, 0, false);
            backups.restore();
            try (BlockDevice disk = backups.cluster().open("alpha")) {
                VolumeSite.write(disk, 7);
            }
            long restoreBytes =
                    backups.snapshots(Snapshot.Owner.USER).getFirst().usedBytes();
            assertTrue(restoreBytes > 0);
            long others = backups.snapshots(Snapshot.Owner.BACKUP).getFirst().usedBytes();
            var _ = backups.client()
                    .call(SnapshotCalls.LIMIT, new SnapshotCalls.Limit(VOLUME, 1L, others + restoreBytes));
            var _ = setSnapshots(backups, request(VOLUME, YEAR_SECONDS, 1));
            var _ = await(() -> scheduled(backups), it -> it.size() == 1);
        });
    }

    @Test
    void a_backup_begins_at_its_time_of_day_and_keeps_to_its_rate() throws IOException {
        BackupsTest.run(backups -> {
            var _ = backups.client().resize(VOLUME, 8 << 20);
            try (BlockDevice disk = backups.cluster().open("alpha")) {
                for (int block = 1; block < 2048; block += 16) {
                    VolumeSite.write(disk, block);
                }
            }
            Instant due = Time.now().plusSeconds(90).truncatedTo(ChronoUnit.MINUTES);
            String at = LocalTime.ofInstant(due, ZoneId.of("Asia/Kathmandu")).toString();
            ScheduleRequest daily = new ScheduleRequest(VOLUME, null, 86_400, 9, 0, 0, 0, 0, "Asia/Kathmandu", at);
            long start = Time.nanos();
            var _ = backups.client()
                    .call(
                            BackupCalls.SCHEDULE,
                            new BackupCalls.SetSchedule(
                                    daily, destination(backups), false, false, 0L, null, false, 1 << 20));
            assertEquals(
                    due.toString(),
                    await(backups::runs, it -> it.lastSuccess() != null).next());
            assertTrue(Time.since(start).toSeconds() >= 6, "8 MiB, on the simulation's clock");
            var _ = await(backups::runs, it -> due.toString().equals(it.lastSuccess()));
        });
    }

    @Test
    void the_volume_of_an_interrupted_import_is_skipped_and_reported() throws IOException {
        BackupsTest.run(backups -> {
            ClusterClient client = backups.client();
            var _ = setSnapshots(backups, request(null, 20, 1));
            var _ = backups.set(1, 0, false);
            var _ = set(backups, request(null, YEAR_SECONDS, 1), 0);
            var _ = client.create(
                    new VolumeCalls.Demand("half", 0, VolumeSite.VOLUME_BYTES, 2),
                    null,
                    _ -> client.deferSchedules(List.of("half"), true));
            assertEquals(
                    List.of(Target.volume(VOLUME)),
                    List.of(client.call(ScheduleCalls.RUN, new ScheduleCalls.Run(Schedule.BACKUP, null, null, false))));
            backups.awaitHealthy();
            assertTrue(client.status().problems().toString().contains("skips the volume 'half'"));
            backups.cluster().awaitAttention("bravo", "is overdue (last success: never): half has not joined");
            assertFalse(Repository.exists(Destination.of(backups.root(), Target.volume("half"))));
            client.delete("half", false);
            backups.awaitHealthy();
        });
    }

    @Test
    void a_schedule_waits_for_a_restore_without_failing() throws IOException {
        BackupsTest.run(backups -> {
            var _ = backups.client()
                    .call(SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of("vm1@old"), false, false, true));
            var _ = setSnapshots(backups, request(VOLUME, 5, 1));
            Time.sleep(Duration.ofSeconds(10));
            var _ = backups.client().call(SnapshotCalls.DELETE, new SnapshotCalls.Delete("vm1@old", false));
            assertNull(await(backups::runs, it -> it.lastSuccess() != null).lastError());
        });
    }
}
