package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME_BYTES;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertRejected;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertWritten;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.await;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.members;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.write;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.SnapshotBackup;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Slow;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.backup.ClusterRestore;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.procedure.Waiting;
import dev.lockstep.cluster.report.DriveStatus;
import dev.lockstep.cluster.report.Problem;
import dev.lockstep.cluster.report.ProblemKind;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.cluster.volume.VolumeCalls.Demand;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Volumes that ask for a class of drives, and the status of those drives.
@Slow
class DriveClassesTest {
    private static void addSsds(VolumeSite cluster, String... hosts) throws IOException, InterruptedException {
        for (String host : hosts) {
            var _ = cluster.on("alpha")
                    .addDrive(host, cluster.site().host(host).plugDrive().path().toString(), "ssd", false);
        }
    }

    private static VolumeStatus create(VolumeSite cluster, String name, int replicas)
            throws IOException, InterruptedException {
        return cluster.on("alpha").create(new Demand(name, 0, VOLUME_BYTES, replicas, "ssd"));
    }

    private static VolumeStatus setClass(VolumeSite cluster, String driveClass)
            throws IOException, InterruptedException {
        return cluster.on("alpha")
                .call(VolumeCalls.SET, new VolumeCalls.Settings(VOLUME, null, null, null, driveClass));
    }

    /// Waits until the cluster is healthy, and has this many replicas, all on SSDs.
    private static void awaitOnSsds(VolumeSite cluster, int replicas) throws IOException, InterruptedException {
        var _ = await(
                cluster.on("alpha")::status,
                status -> !status.needsAttention()
                        && status.unsettled().isEmpty()
                        && status.drives().stream()
                                .filter(it -> it.replicas() > 0)
                                .collect(Collectors.toMap(DriveStatus::driveClass, DriveStatus::replicas, Integer::sum))
                                .equals(Map.of("ssd", replicas)));
    }

    @Test
    void a_volume_and_its_clone_use_only_their_class_and_must_fit_its_drives() throws IOException {
        VolumeSite.run(3, cluster -> {
            ClusterClient client = cluster.on("alpha");
            assertRejected("choose another class", () -> create(cluster, VOLUME, 2));
            addSsds(cluster, "bravo", "charlie");
            assertRejected("lower --replicas", () -> create(cluster, VOLUME, 3));
            assertEquals(Set.of("bravo", "charlie"), members(create(cluster, VOLUME, 2)));
            assertRejected("no usable drive of the class ssd", () -> client.move(VOLUME, "bravo", "alpha", null));
            assertRejected("choose another class", () -> setClass(cluster, "nvme"));
            assertRejected("free in its drive", () -> client.resize(VOLUME, 100L << 20));
            assertRejected("free in its drive", () -> client.create("large", 100L << 20, 1));

            var _ = client.call(SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of("vm1@a"), false, false, false));
            var _ = client.call(VolumeCalls.CLONE, new VolumeCalls.CloneVolume("copy", "vm1@a", null, null, null));
            assertEquals("ssd", client.volume("copy").driveClass());
            awaitOnSsds(cluster, 4);

            var _ = client.call(VolumeCalls.SET, new VolumeCalls.Settings(VOLUME, null, 100L, null));
            assertNull(setClass(cluster, "").driveClass());
        });
    }

    @ParameterizedTest
    @ValueSource(ints = {1, 2, 3})
    void a_new_class_moves_each_replica_with_or_without_a_spare_host(int replicas) throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(replicas);
            addSsds(cluster, "alpha", "bravo", "charlie");
            try (BlockDevice disk = cluster.open("alpha")) {
                assertFalse(setClass(cluster, "ssd").settled());
                write(disk, 2);
                new Waiting(cluster.on("alpha"), _ -> {}).untilSettled(VOLUME);
                awaitOnSsds(cluster, replicas);
                assertWritten(disk, 1, 2);
            }
        });
    }

    @Test
    void a_wait_for_a_replica_that_cannot_move_fails_and_its_remedy_completes_the_move() throws IOException {
        VolumeSite.run(3, cluster -> {
            ClusterClient client = cluster.on("alpha");
            Waiting waiting = new Waiting(client, _ -> {});
            addSsds(cluster, "alpha", "bravo", "charlie");
            var _ = create(cluster, VOLUME, 3);
            DriveRecord drive = client.removeDrive(
                    "bravo",
                    cluster.site().host("bravo").drives().getLast().path().toString(),
                    false);
            assertRejected("add a drive or a host", () -> waiting.untilRemoved(drive));
            assertRejected("add a drive or a host", () -> waiting.untilSettled(VOLUME));

            addSsds(cluster, "bravo");
            waiting.untilRemoved(drive);
            awaitOnSsds(cluster, 3);
        });
    }

    @Test
    void a_failed_drive_is_one_problem_whose_advice_ends_it() throws IOException {
        VolumeSite.run(3, cluster -> {
            ClusterClient client = cluster.on("alpha");
            addSsds(cluster, "alpha", "bravo", "charlie");
            var _ = create(cluster, VOLUME, 3);
            var _ = create(cluster, "vm2", 3);
            SimulatedHost bravo = cluster.site().host("bravo");
            bravo.bootWithout(bravo.drives().getLast());
            Time.sleep(Duration.ofSeconds(60));

            List<Problem> problems = client.status().problems().stream()
                    .filter(it -> it.severity() != Problem.Severity.NOTICE)
                    .toList();
            assertEquals(
                    List.of(ProblemKind.DRIVE_FAILED),
                    problems.stream().map(Problem::cause).toList());
            assertEquals(
                    List.of(VOLUME, "vm2"),
                    problems.getFirst().effects().getFirst().volumes());
            Advice advice =
                    problems.getFirst().advice().getFirst().alternatives().getLast();
            assertEquals(Action.REMOVE_DRIVE, advice.action());
            var _ = client.removeDrive(advice.host(), String.valueOf(advice.item()), false);
            addSsds(cluster, "bravo");
            awaitOnSsds(cluster, 6);
        });
    }

    @Test
    void a_restore_keeps_the_saved_class_if_the_cluster_has_it() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> messages = new ArrayList<>();
            assertNull(restore(cluster, "early", null, messages).driveClass());
            assertTrue(messages.getFirst().contains("may use any drive"), messages::toString);
            assertRejected("class nvme", () -> restore(cluster, "unknown", "nvme", messages));
            addSsds(cluster, "alpha", "bravo", "charlie");
            assertEquals("ssd", restore(cluster, "late", null, messages).driveClass());
            assertNull(restore(cluster, "anywhere", "", messages).driveClass());
        });
    }

    private static VolumeStatus restore(VolumeSite cluster, String name, @Nullable String chosen, List<String> messages)
            throws IOException, InterruptedException {
        String contents = "{\"replicas\": {}, \"settings\": {\"vm1\": %s}}"
                .formatted(RecordJson.text(VolumeSettings.DEFAULT.withDriveClass("ssd")));
        Location location = Location.parse(cluster.site().shared().toString(), null);
        try (Repository repository = Repository.open(location, Repository.Access.CREATE, null)) {
            SnapshotBackup.Disk disk =
                    new SnapshotBackup.Disk(VOLUME, VOLUME, VOLUME, new MemoryDevice(VOLUME_BYTES), null, null);
            var _ = new SnapshotBackup(
                            Names.randomId(),
                            Time.now(),
                            List.of(disk),
                            Map.of("cluster.json", contents.getBytes(StandardCharsets.UTF_8)),
                            false)
                    .writeTo(repository, _ -> {});
            Manifest.Backup backup = repository.manifest().backups().getLast();
            ClusterRestore restore = new ClusterRestore(
                    cluster.on("alpha"),
                    cluster.site().host("alpha").network(),
                    repository,
                    backup,
                    false,
                    messages::add);
            restore.setDriveClass(chosen);
            restore.volume(backup.disks().getFirst(), name);
        }
        return cluster.on("alpha").volume(name);
    }
}
