package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.DrivesTest.add;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.assertHealthy;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.awaitRemoval;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.awaitVolumes;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.beginMove;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.beginReleasedMove;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.first;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.removeFirst;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.report;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME_BYTES;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertWritten;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.await;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.write;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Slow;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.host.DriveCalls;
import dev.lockstep.cluster.procedure.RotationProcedure;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.SimulatedPool;
import dev.lockstep.cluster.simulation.SimulatedPool.Condition;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Stale copies, disturbed moves and repeated setups on hosts with several drives.
@Slow
class DriveRecoveryTest {
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_member_of_the_in_sync_set_returns_only_to_its_current_copy(boolean staleFirst) throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(3);
            SimulatedPool second = leaveStaleCopy(cluster);
            cluster.site().host("charlie").powerOff();
            try (BlockDevice disk = cluster.open("bravo")) {
                write(disk, 3);
            }
            SimulatedPool third = add(cluster, "alpha");
            third.setCondition(Condition.FAILING);
            second.setCondition(Condition.DEAD);
            awaitVolumes(third, VOLUME);
            cluster.site().host("bravo").powerOff();
            cluster.start("charlie");
            if (staleFirst) {
                first(cluster, "alpha").setCondition(Condition.WORKING);
                Time.sleep(Duration.ofSeconds(60));
                assertTrue(isOn(cluster, third));
            }
            second.setCondition(Condition.WORKING);
            try (BlockDevice disk = cluster.open("alpha")) {
                assertWritten(disk, 1, 2, 3);
            }
        });
    }

    /// Kills alpha's first drive, whose copy then misses block 2. Returns the drive of the new copy.
    private static SimulatedPool leaveStaleCopy(VolumeSite cluster) throws IOException, InterruptedException {
        cluster.setReplaceAfter(15);
        SimulatedPool second = add(cluster, "alpha");
        first(cluster, "alpha").setCondition(Condition.DEAD);
        awaitVolumes(second, VOLUME);
        assertHealthy(cluster, 1);
        try (BlockDevice disk = cluster.open("alpha")) {
            write(disk, 2);
        }
        return second;
    }

    /// Whether alpha's replica is recorded on a drive.
    private static boolean isOn(VolumeSite cluster, SimulatedPool drive) throws IOException {
        Catalog catalog = cluster.site().host("alpha").catalog();
        return ReplicaDrive.of(catalog, "alpha", catalog.select(VOLUME))
                .filter(it -> it.path().equals(drive.path().toString()))
                .isPresent();
    }

    @Test
    void the_advice_for_a_new_drive_names_its_directory_and_class() throws IOException {
        VolumeSite.run(2, cluster -> {
            ClusterClient alpha = cluster.on("alpha");
            for (String host : List.of("alpha", "bravo")) {
                var _ = alpha.call(DriveCalls.SET_CLASS, new DriveCalls.SetClass(host, DriveRecord.FIRST, "ssd"));
            }
            var _ = alpha.create(new VolumeCalls.Demand(VOLUME, 0, VOLUME_BYTES, 2, "ssd"));
            assertHealthy(cluster);
            try (BlockDevice disk = cluster.open("alpha")) {
                write(disk, 1);
            }
            SimulatedPool second = add(cluster, "alpha");
            second.setCondition(Condition.DEAD);
            first(cluster, "alpha").setCondition(Condition.DEAD);
            cluster.awaitAttention(
                    "alpha",
                    "at another directory, and run `lockstep cluster drive add DIR` on alpha, with the same --class");
            Path path = cluster.site().host("alpha").plugDrive().path();
            var _ = alpha.addDrive("alpha", path.toString(), "ssd", false);
            removeFirst(cluster, "alpha");
            var _ = alpha.removeDrive("alpha", second.path().toString(), false);
            var _ = await(() -> alpha.status().attention(), List::isEmpty);
            assertHealthy(cluster, 1);
        });
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void the_status_advises_a_new_drive_when_the_last_one_is_lost(boolean witness) throws IOException {
        VolumeSite.run(2, cluster -> {
            SimulatedPool last = add(cluster, "alpha");
            cluster.site().setWitness("alpha", witness);
            ClusterClient alpha = cluster.on("alpha");
            var _ = alpha.call(DriveCalls.REMOVE, new DriveCalls.Remove("alpha", DriveRecord.FIRST, false));
            var _ = VolumeSite.await(
                    () -> DriveRecord.of(cluster.site().host("alpha").catalog(), "alpha"), it -> it.size() == 1);
            last.setCondition(Condition.DEAD);
            cluster.awaitAttention("alpha", "`lockstep cluster drive add DIR` on alpha");
            SimulatedPool _ = add(cluster, "alpha");
            cluster.awaitAttention("alpha", "lockstep cluster drive remove");
            var _ = alpha.call(
                    DriveCalls.REMOVE,
                    new DriveCalls.Remove("alpha", last.path().toString(), false));
            var _ = VolumeSite.await(() -> alpha.status().attention(), List::isEmpty);
        });
    }

    @Test
    void the_outdated_catalog_of_a_drive_that_returns_does_not_start_its_stale_copy() throws IOException {
        VolumeSite.run(2, cluster -> {
            var _ = cluster.create(2);
            SimulatedPool second = leaveStaleCopy(cluster);
            cluster.site().hosts().forEach(SimulatedHost::powerOff);
            cluster.site().etcd().setAvailable(false);
            first(cluster, "alpha").setCondition(Condition.WORKING);
            cluster.site().host("alpha").bootWithout(second);
            Time.sleep(Duration.ofSeconds(30));
            assertTrue(report(cluster, "alpha").volumes().values().stream().allMatch(it -> it.node() == null));
            cluster.site().etcd().setAvailable(true);
            second.mount();
            cluster.start("bravo");
            assertHealthy(cluster, 1, 2);
        });
    }

    @ParameterizedTest
    @EnumSource(names = {"FAILING", "FULL", "DEAD"})
    void a_released_move_whose_target_fails_returns_to_the_old_copy_and_is_repeated(Condition fault)
            throws IOException {
        VolumeSite.run(3, cluster -> {
            cluster.setReplaceAfter(30);
            var _ = cluster.create(3);
            SimulatedPool second = beginReleasedMove(cluster);
            second.setCondition(fault);
            var _ = await(() -> isOn(cluster, first(cluster, "alpha")), it -> it);
            cluster.awaitAttention("alpha", "the last attempt has failed");
            second.setCondition(Condition.WORKING);
            awaitRemoval(cluster, "alpha");
            assertHealthy(cluster, 1);
        });
    }

    @Test
    void a_short_stall_of_a_drive_that_is_being_removed_rebuilds_nothing() throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(3);
            SimulatedPool second = add(cluster, "alpha");
            cluster.site().host("charlie").powerOff();
            removeFirst(cluster, "alpha");
            first(cluster, "alpha").setCondition(Condition.HUNG);
            Time.sleep(Duration.ofSeconds(20));
            assertEquals(List.of(), second.volumes());
            awaitVolumes(second, VOLUME);
        });
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_repeated_init_after_the_loss_of_etcd_finds_the_added_drive(boolean isAtPool) throws IOException {
        VolumeSite.run(1, cluster -> {
            SimulatedHost host = cluster.site().host("alpha");
            SimulatedPool second = add(cluster, "alpha");
            removeFirst(cluster, "alpha");
            awaitRemoval(cluster, "alpha");
            if (isAtPool) {
                add(cluster, "alpha", first(cluster, "alpha").path());
                var _ = cluster.on("alpha").removeDrive(null, second.path().toString(), false);
                awaitRemoval(cluster, "alpha");
            }
            var _ = cluster.create(1);
            host.stop();
            cluster.site().etcd().wipe();
            if (isAtPool) {
                Files.delete(host.driveList());
            }
            host.prepare(true);
            cluster.start("alpha");
            cluster.awaitAttention("alpha", "etcd has lost data");
            var _ = cluster.on("alpha").recover(false);
            assertHealthy(cluster, 1);
        });
    }

    @Test
    void a_removed_host_joins_again_with_a_drive_that_was_added_at_its_pool() throws IOException {
        VolumeSite.run(3, cluster -> {
            SimulatedHost host = cluster.site().host("charlie");
            var _ = add(cluster, "charlie");
            removeFirst(cluster, "charlie");
            awaitRemoval(cluster, "charlie");
            add(cluster, "charlie", first(cluster, "charlie").path());
            cluster.on("alpha").remove("charlie", true);
            var _ = await(() -> Files.readString(host.driveList()), it -> !it.contains("charlie"));
            host.stop();
            first(cluster, "charlie").forgetCatalog();
            host.prepare(false);
            cluster.start("charlie");
            var _ = await(
                    () -> cluster.on("alpha").status().hosts(),
                    all -> all.stream().filter(it -> it.leased()).count() == 3);
            var _ = cluster.create(3);
            assertEquals(List.of(VOLUME), first(cluster, "charlie").volumes());
        });
    }

    @Test
    void a_volume_grows_and_takes_a_snapshot_during_a_move_and_is_deleted_during_the_next() throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(3);
            SimulatedPool _ = beginMove(cluster, "alpha");
            var _ = cluster.on("bravo")
                    .call(SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of("vm1@a"), false, false, false));
            var _ = cluster.on("bravo").resize(VOLUME, 9 * VOLUME_BYTES);
            awaitRemoval(cluster, "alpha");
            assertHealthy(cluster, 1);
            SimulatedPool second = add(cluster, "bravo");
            removeFirst(cluster, "bravo");
            awaitVolumes(second, VOLUME);
            cluster.on("alpha").delete(VOLUME, true);
            awaitRemoval(cluster, "bravo");
            awaitVolumes(second);
            awaitVolumes(first(cluster, "bravo"));
        });
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_repeated_join_does_not_take_an_empty_mount_point_for_the_first_drive(boolean isOnFirst) throws IOException {
        VolumeSite.run(1, cluster -> {
            SimulatedHost host = cluster.site().host("alpha");
            SimulatedPool second = add(cluster, "alpha");
            (isOnFirst ? second : first(cluster, "alpha")).setOtherBytes(32 << 20);
            Time.sleep(Duration.ofSeconds(2));
            var _ = cluster.create(1);
            assertEquals(isOnFirst, second.volumes().isEmpty());
            host.bootWithout(first(cluster, "alpha"));
            host.prepare(true);
            assertFalse(Files.exists(first(cluster, "alpha").path().resolve("host")));
            assertTrue(Files.exists(host.driveList()));
        });
    }

    @Test
    void the_copy_that_a_move_has_given_up_does_not_start_from_its_outdated_catalog() throws IOException {
        VolumeSite.run(2, cluster -> {
            var _ = cluster.create(2);
            SimulatedHost host = cluster.site().host("alpha");
            SimulatedPool second = beginReleasedMove(cluster);
            second.setCondition(Condition.DEAD);
            cluster.site().host("bravo").powerOff();
            var _ = await(() -> isOn(cluster, first(cluster, "alpha")), it -> it);
            Time.sleep(Duration.ofSeconds(10));
            host.powerOff();
            cluster.site().etcd().setAvailable(false);
            second.setCondition(Condition.WORKING);
            host.bootWithout(first(cluster, "alpha"));
            host.awaitStart();
            var _ = await(() -> report(cluster, "alpha").toString(), it -> it.contains("it may have moved"));
        });
    }

    @Test
    void starts_that_hang_are_reported_and_leave_their_turns_to_other_drives() throws IOException {
        VolumeSite.run(1, cluster -> {
            for (int i = 0; i < 25; i++) {
                var _ = cluster.on("alpha").create("a" + i, VOLUME_BYTES, 1);
            }
            var _ = add(cluster, "alpha");
            var _ = cluster.create(1);
            SimulatedPool drive = first(cluster, "alpha");
            cluster.kill("alpha");
            cluster.site().nodes().setStartsHanging(drive.path().toString(), true);
            cluster.start("alpha");
            Time.sleep(Duration.ofSeconds(2));
            drive.setCondition(Condition.HUNG);
            assertHealthy(cluster, 1);
            var _ = await(
                    () -> cluster.on("alpha").volume("a0"),
                    it -> it.toString().contains("the start of the replica hangs"));
            drive.setCondition(Condition.WORKING);
            cluster.site().nodes().setStartsHanging(drive.path().toString(), false);
            var _ = await(() -> cluster.on("alpha").status().attention(), List::isEmpty);
        });
    }

    @ParameterizedTest
    @ValueSource(strings = {"revert", "clone", "scrub", "rotate-key"})
    void an_operation_overlaps_a_move(String operation) throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(3);
            ClusterClient client = cluster.on("bravo");
            var _ = client.resize(VOLUME, 8 * VOLUME_BYTES);
            var _ = client.call(SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of("vm1@a"), false, false, false));
            try (BlockDevice disk = cluster.open("bravo")) {
                disk.zero(0, VOLUME_BYTES, Set.of());
                write(disk, 2);
            }
            SimulatedPool second = beginMove(cluster, "alpha");
            Task<?> running = Task.<Object>start(operation, () -> switch (operation) {
                case "revert" ->
                    client.call(SnapshotCalls.REVERT, new SnapshotCalls.Revert("vm1@a", false, false, null));
                case "clone" ->
                    client.call(VolumeCalls.CLONE, new VolumeCalls.CloneVolume("vm2", "vm1@a", null, null, null));
                case "scrub" -> client.call(VolumeCalls.VERIFY, new VolumeCalls.Verify(VOLUME, 0, true, null));
                default -> RotationProcedure.rotate(client, () -> cluster.on("bravo"), _ -> {});
            });
            var _ = running.await();
            awaitRemoval(cluster, "alpha");
            assertHealthy(cluster, operation.equals("revert") ? 1 : 2);
            var _ = await(() -> cluster.on("alpha").status().attention(), List::isEmpty);
            for (String name : second.volumes()) {
                assertEquals(
                        List.of(),
                        cluster.on("alpha")
                                .call(VolumeCalls.VERIFY, new VolumeCalls.Verify(name, 0, false, null))
                                .differing());
            }
        });
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_move_copies_an_adopted_image_and_keeps_its_file(boolean byClass) throws IOException {
        VolumeSite.run(2, cluster -> {
            var _ = cluster.create(2);
            SimulatedPool drive = first(cluster, "alpha");
            Path image =
                    Path.of(VOLUME + "@" + cluster.on("alpha").volume(VOLUME).id(), "disk.raw");
            Path adopted = Files.move(drive.path().resolve(image), drive.path().resolve("adopted.raw"));
            Files.createSymbolicLink(drive.path().resolve(image), adopted);
            SimulatedPool second = add(cluster, "alpha");
            if (byClass) {
                var _ = cluster.on("alpha").setDriveClass(null, second.path().toString(), "ssd");
                var _ = cluster.on("bravo").setDriveClass(null, "pool", "ssd");
                var _ = cluster.on("alpha")
                        .call(VolumeCalls.SET, new VolumeCalls.Settings(VOLUME, null, null, null, "ssd"));
            } else {
                removeFirst(cluster, "alpha");
                awaitRemoval(cluster, "alpha");
            }
            awaitVolumes(drive);
            assertHealthy(cluster, 1);
            assertTrue(Files.exists(adopted));
            assertTrue(Files.isRegularFile(second.path().resolve(image), LinkOption.NOFOLLOW_LINKS));
        });
    }
}
