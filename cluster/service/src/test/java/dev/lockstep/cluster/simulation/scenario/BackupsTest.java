package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertRejected;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.SnapshotBackup;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Slow;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.backup.BackupCalls;
import dev.lockstep.cluster.backup.BackupSearch;
import dev.lockstep.cluster.backup.ClusterRestore;
import dev.lockstep.cluster.backup.Destination;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.ScheduleCalls;
import dev.lockstep.cluster.schedule.ScheduleRequest;
import dev.lockstep.cluster.schedule.ScheduleStatus;
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.cluster.simulation.Scratch;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotStatus;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Scheduled backups of a volume, with damaged, missing and shared repositories.
@Slow
class BackupsTest {
    private static final Target SUBJECT = Target.volume(VOLUME);
    private static final long INTERVAL_SECONDS = 300 * 86_400;

    interface Scenario {
        void run(Backups backups) throws IOException, InterruptedException;
    }

    /// The operator's commands for one location.
    record Backups(VolumeSite cluster, ClusterClient client, Path directory) {
        ScheduleStatus set(int keepLast, long verifySeconds, boolean takeOver)
                throws IOException, InterruptedException {
            ScheduleStatus status = client.call(
                    BackupCalls.SCHEDULE,
                    new BackupCalls.SetSchedule(
                            request(keepLast),
                            RecordJson.text(new Destination(directory.toString(), null, null)),
                            false,
                            false,
                            verifySeconds,
                            1L << 20,
                            takeOver,
                            0));
            var _ = await(this::runs, it -> it.lastSuccess() != null);
            return status;
        }

        ScheduleStatus.Runs runs() throws IOException, InterruptedException {
            return client.status().schedules().getFirst().runs().getFirst();
        }

        ScheduleStatus.Verification checks() throws IOException, InterruptedException {
            return Objects.requireNonNull(runs().verification());
        }

        void backUp(boolean full) throws IOException, InterruptedException {
            Time.sleep(Duration.ofSeconds(1));
            var _ = client.call(ScheduleCalls.RUN, new ScheduleCalls.Run(Schedule.BACKUP, VOLUME, null, full));
            assertEquals(0, await(this::runs, it -> !it.requested()).failures());
        }

        ScheduleStatus.Verification verify() throws IOException, InterruptedException {
            var _ = client.call(ScheduleCalls.RUN, new ScheduleCalls.Run(Schedule.VERIFICATION, VOLUME, null, false));
            return await(this::checks, it -> !it.pending());
        }

        Location root() throws IOException {
            return Location.parse(directory.toString(), null);
        }

        Manifest manifest() throws IOException {
            return Repository.readManifest(Destination.of(root(), SUBJECT));
        }

        Manifest.Backup last() throws IOException {
            return manifest().backups().getLast();
        }

        List<Integer> ids() throws IOException {
            return manifest().backups().stream().map(Manifest.Backup::id).toList();
        }

        boolean lastIsFull() throws IOException {
            return manifest().chain(last().disks().getFirst().file()).size() == 1;
        }

        Path image(int id) throws IOException {
            return Path.of(Destination.of(root(), SUBJECT).describe(Manifest.fileName(id, VOLUME)));
        }

        void damage(int id) throws IOException {
            byte[] bytes = Files.readAllBytes(image(id));
            bytes[bytes.length - 1] ^= 1;
            Files.write(image(id), bytes);
        }

        /// Adds the backup of an empty disk with the volume's name.
        void plant(Target owner, String snapshotId, String volumeId, String clusterId)
                throws IOException, InterruptedException {
            Time.sleep(Duration.ofSeconds(1));
            try (Repository repository =
                    Repository.open(Destination.of(root(), owner), Repository.Access.CREATE, null)) {
                SnapshotBackup.Disk disk = new SnapshotBackup.Disk(
                        VOLUME,
                        volumeId,
                        volumeId + "@" + clusterId,
                        new MemoryDevice(VolumeSite.VOLUME_BYTES),
                        null,
                        null);
                var _ = new SnapshotBackup(snapshotId, Time.now(), List.of(disk), Map.of(), false)
                        .writeTo(repository, _ -> {});
            }
        }

        BackupSearch.Match find(@Nullable String origin) throws IOException, InterruptedException {
            return new BackupSearch(client.status(), SUBJECT, null, origin, null).in(root(), _ -> {});
        }

        void restore() throws IOException, InterruptedException {
            BackupSearch.Match match = find(null);
            try (Repository repository = Repository.open(match.repository(), Repository.Access.READ, null)) {
                new ClusterRestore(
                                client,
                                cluster.site().host("alpha").network(),
                                repository,
                                match.backup(),
                                true,
                                _ -> {})
                        .volume(match.backup().disks().getFirst(), VOLUME);
            }
        }

        List<SnapshotStatus> snapshots(Snapshot.Owner owner) throws IOException, InterruptedException {
            return Stream.of(client.call(SnapshotCalls.LIST, new SnapshotCalls.Listing(VOLUME, false)))
                    .filter(it -> it.owner() == owner)
                    .toList();
        }

        void awaitHealthy() throws IOException, InterruptedException {
            var _ = await(() -> client.status().attention(), List::isEmpty);
        }
    }

    private static ScheduleRequest request(int keepLast) {
        return new ScheduleRequest(VOLUME, null, INTERVAL_SECONDS, keepLast, 0, 0, 0, 0, "UTC", null);
    }

    static void run(Scenario scenario) throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(2);
            scenario.run(new Backups(
                    cluster, cluster.on("alpha"), cluster.site().shared().resolve("first")));
        });
    }

    @Test
    void damage_that_a_prune_finds_costs_one_full_backup_and_no_history() throws IOException {
        run(backups -> {
            var _ = backups.set(3, 0, false);
            backups.backUp(false);
            backups.backUp(false);
            backups.damage(3);
            backups.backUp(false);
            Time.sleep(Duration.ofSeconds(45));
            assertEquals(List.of(1, 2, 3, 4, 5), backups.ids());
            assertTrue(backups.lastIsFull());
            backups.cluster.awaitAttention("bravo", "000003-vm1.qcow2 does not match");

            backups.backUp(false);
            assertFalse(backups.lastIsFull());
            assertEquals(List.of(3, 4), backups.checks().damagedBackups());
            backups.awaitHealthy();
        });
    }

    @ParameterizedTest
    @NeedsRoot
    @ValueSource(strings = {"blocks", "inodes"})
    void a_schedule_recovers_from_a_full_repository_after_its_retention_was_lowered(
            String exhausted, @TempDir Path mount) throws Exception {
        Host.run("mount", "-t", "tmpfs", "-o", "size=8M,nr_inodes=64", "none", mount.toString());
        try {
            VolumeSite.run(3, cluster -> {
                var _ = cluster.create(2);
                Backups backups = new Backups(cluster, cluster.on("alpha"), mount);
                var _ = backups.set(4, 0, false);
                for (int run = 0; run < 3; run++) {
                    backups.backUp(true);
                }
                if (exhausted.equals("blocks")) {
                    Files.write(
                            mount.resolve("filler"),
                            new byte[(int) mount.toFile().getUsableSpace()]);
                } else {
                    assertThrows(IOException.class, () -> {
                        for (int index = 0; index < 64; index++) {
                            Files.createFile(mount.resolve("filler" + index));
                        }
                    });
                    // The writer's ticket and one further file fit.
                    Files.delete(mount.resolve("filler0"));
                    Files.delete(mount.resolve("filler1"));
                }
                var _ = backups.set(1, 0, false);
                var _ = backups.client.call(
                        ScheduleCalls.RUN, new ScheduleCalls.Run(Schedule.BACKUP, VOLUME, null, false));
                var _ = await(backups::ids, List.of(5)::equals);
            });
        } finally {
            Host.run("umount", "--lazy", mount.toString());
        }
    }

    @Test
    void a_restore_waits_for_a_client_that_is_disconnecting_and_rejects_one_that_stays() throws IOException {
        run(backups -> {
            var _ = backups.set(3, 0, false);
            Task<Boolean> restore;
            try (BlockDevice _ = backups.cluster.open("bravo")) {
                assertRejected("the volume vm1 has clients", backups::restore);
                restore = Task.start("restore", () -> {
                    backups.restore();
                    return true;
                });
                Time.sleep(Duration.ofSeconds(1));
            }
            assertTrue(restore.await());
            assertEquals(1, backups.snapshots(Snapshot.Owner.USER).size());
        });
    }

    @Test
    void a_run_that_is_repeated_after_a_crash_takes_no_second_backup() throws IOException {
        run(backups -> {
            backups.cluster.site().setInterceptor((host, _, _) -> {
                if (Files.exists(backups.directory.resolve("volumes/vm1/000001-vm1.qcow2"))
                        && host.catalog()
                                .get("schedule-runs/backup/volume/vm1")
                                .orElse("")
                                .contains(host.name())) {
                    backups.cluster.site().setInterceptor((_, _, _) -> {});
                    host.kill();
                }
            });
            String other = "alpha".equals(backups.client.volume(VOLUME).primary()) ? "bravo" : "alpha";
            var _ = new Backups(backups.cluster, backups.cluster.on(other), backups.directory).set(3, 0, false);
            assertTrue(backups.cluster.site().hosts().stream().anyMatch(it -> !it.isServing()));
            assertEquals(List.of(1), backups.ids());
        });
    }

    @Test
    void a_scheduled_verification_reports_damage_and_makes_the_next_backup_full() throws IOException {
        run(backups -> {
            var _ = backups.set(9, 15, false);
            String good = backups.last().time();
            var _ = await(backups::checks, it -> good.equals(it.backupTime()));
            backups.backUp(false);
            backups.damage(2);
            backups.cluster.awaitAttention("bravo", "backup 2 is damaged");
            assertEquals(good, backups.runs().lastSuccess());

            backups.backUp(false);
            assertTrue(backups.lastIsFull());
            assertEquals(backups.last().time(), backups.verify().backupTime());
            backups.awaitHealthy();

            // A new repository uses the ID of the damaged backup again.
            Scratch.delete(backups.directory.resolve("volumes"));
            backups.backUp(false);
            assertEquals(List.of(), backups.checks().damagedBackups());
        });
    }

    @Test
    void a_verification_keeps_to_its_rate_and_compares_with_the_snapshot() throws IOException {
        run(backups -> {
            try (BlockDevice disk = backups.cluster.open("alpha")) {
                for (int block = 1; block < 256; block += 4) {
                    VolumeSite.write(disk, block);
                }
            }
            var _ = backups.set(9, 0, false);
            backups.backUp(true);
            assertTrue(backups.lastIsFull());
            long start = Time.nanos();
            assertFalse(backups.verify().failed());
            assertTrue(Time.since(start).toSeconds() >= 2, "two images of 1 MiB, on the simulation's clock");

            backups.plant(
                    SUBJECT,
                    Objects.requireNonNull(backups.last().sourceId()),
                    backups.client.volume(VOLUME).id(),
                    backups.client.status().id());
            assertEquals(List.of(3), backups.verify().damagedBackups());
            backups.cluster.awaitAttention("bravo", "differs from the snapshot");

            backups.backUp(false);
            var _ = backups.client.call(
                    ScheduleCalls.RUN, new ScheduleCalls.Run(Schedule.VERIFICATION, VOLUME, null, false));
            // The pin lasts only for the comparison, which is shorter than the usual interval between polls.
            Deadline deadline = Deadline.after(Duration.ofSeconds(10));
            while (!backups.snapshots(Snapshot.Owner.BACKUP).toString().contains("the verification")) {
                assertTrue(deadline.pause(Duration.ofMillis(1)));
            }
            var _ = backups.client.call(VolumeCalls.DELETE, new VolumeCalls.Delete(VOLUME, false));
            backups.awaitHealthy();
        });
    }

    @Test
    void the_last_good_backup_is_one_that_exists_at_the_present_location() throws IOException {
        run(backups -> {
            var _ = backups.set(9, 0, false);
            String first = backups.last().time();
            backups.backUp(false);
            Files.delete(backups.image(2));
            backups.cluster.awaitAttention("bravo", "000002-vm1.qcow2 is missing");
            assertEquals(first, backups.runs().lastSuccess());

            Backups moved = new Backups(backups.cluster, backups.client, backups.directory.resolveSibling("second"));
            assertNull(moved.set(9, 0, false).runs().getFirst().lastSuccess());
            assertEquals(List.of(1), moved.ids());
            assertRejected("was backed up to " + moved.directory, backups::restore);

            Scratch.delete(moved.directory.resolve("volumes"));
            var _ = await(moved::runs, it -> it.lastSuccess() == null);
            moved.backUp(false);
            moved.awaitHealthy();
        });
    }

    @Test
    void the_backups_of_another_cluster_are_restored_and_pruned_only_on_request() throws IOException {
        run(backups -> {
            backups.plant(SUBJECT, "a", "one", "east");
            backups.plant(SUBJECT, "b", "one", "east");
            backups.plant(SUBJECT, "c", "two", "west");
            assertRejected("east, west", backups::restore);
            var _ = backups.set(2, 0, false);
            backups.plant(SUBJECT, "d", "one", "east");
            assertEquals(4, backups.find(null).backup().id());
            assertEquals(5, backups.find("east").backup().id());
            backups.backUp(false);
            assertFalse(backups.lastIsFull());
            assertEquals(List.of(1, 2, 3, 4, 5, 6), backups.ids());
            backups.damage(3);
            backups.backUp(false);
            assertEquals(List.of(1, 2, 3, 5, 6, 7), backups.ids());
            backups.awaitHealthy();

            var _ = backups.set(2, 0, true);
            backups.plant(SUBJECT, "e", "two", "west");
            backups.backUp(false);
            assertEquals(List.of(7, 8, 9), backups.ids());
        });
    }

    @Test
    void a_restore_finds_the_newest_backup_and_keeps_the_overwritten_data() throws IOException {
        run(backups -> {
            var _ = backups.set(9, 0, false);
            backups.plant(
                    Target.guest("owner"),
                    "a",
                    backups.client.volume(VOLUME).id(),
                    backups.client.status().id());
            backups.plant(
                    Target.guest("stranger"),
                    "b",
                    "namesake",
                    backups.client.status().id());
            assertTrue(backups.find(null).repository().toString().endsWith("guests/owner"));
            backups.restore();

            String kept = VOLUME + "@"
                    + backups.snapshots(Snapshot.Owner.USER).getFirst().name();
            var _ = backups.client.call(SnapshotCalls.REVERT, new SnapshotCalls.Revert(kept, false, false, null));
            try (BlockDevice disk = backups.cluster.open("bravo")) {
                VolumeSite.assertWritten(disk, 1);
            }

            Files.delete(backups.directory.resolve("guests/owner").resolve(Manifest.FILE));
            assertRejected("It could hold the newest backup", backups::restore);
        });
    }

    @Test
    void a_restore_does_not_pass_over_a_newer_manual_backup() throws IOException {
        run(backups -> {
            var _ = backups.set(9, 0, false);
            Manifest.Disk disk = backups.last().disks().getFirst();
            Manifest.Backup manual = new Manifest.Backup(
                    1,
                    Time.now().plusSeconds(1).toString(),
                    false,
                    List.of(new Manifest.Disk(
                            VOLUME,
                            disk.sizeBytes(),
                            disk.file(),
                            List.of(),
                            disk.file(),
                            "the pair 1",
                            List.of(),
                            false)),
                    null,
                    null);
            Files.write(
                    backups.directory.resolve(Manifest.FILE),
                    backups.manifest().with(List.of(manual), Map.of()).toBytes());
            assertRejected("--from-cluster unknown", backups::restore);
            assertEquals(manual, backups.find("unknown").backup());
        });
    }

    @Test
    void a_snapshot_schedule_that_is_set_again_takes_a_snapshot() throws IOException {
        run(backups -> {
            for (int count = 1; count <= 2; count++) {
                ScheduleStatus status = backups.client.call(
                        ScheduleCalls.SET_SNAPSHOTS, new ScheduleCalls.SetSnapshots(request(9), false));
                assertNull(status.runs().getFirst().lastSuccess());
                var _ = await(backups::runs, it -> it.lastSuccess() != null);
                assertEquals(count, backups.snapshots(Snapshot.Owner.SCHEDULE).size());
                var _ = backups.client.call(
                        ScheduleCalls.REMOVE, new ScheduleCalls.Selection(Schedule.SNAPSHOT, VOLUME, null));
            }
        });
    }
}
