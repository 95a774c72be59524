package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.DrivesTest.add;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.assertHealthy;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.awaitRemoval;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.awaitVolumes;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.beginMove;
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
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.SimulatedPool;
import dev.lockstep.cluster.simulation.SimulatedPool.Condition;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.colo.runtime.Time;
import java.io.IOException;
import java.nio.file.Files;
import java.time.Duration;
import java.util.List;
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
    void a_move_whose_target_fails_returns_to_the_old_copy_and_is_repeated(Condition fault) throws IOException {
        VolumeSite.run(3, cluster -> {
            cluster.setReplaceAfter(30);
            var _ = cluster.create(3);
            SimulatedPool second = beginMove(cluster, "alpha");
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
            host.prepare();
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
            host.prepare();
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
            SimulatedPool second = beginMove(cluster, "alpha");
            var _ = cluster.on("bravo")
                    .call(SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of("vm1@a"), false, false, false));
            second.setCondition(Condition.WORKING);
            var _ = cluster.on("bravo").resize(VOLUME, 2 * VOLUME_BYTES);
            awaitRemoval(cluster, "alpha");
            assertHealthy(cluster, 1);
            second = beginMove(cluster, "bravo");
            cluster.on("alpha").delete(VOLUME, true);
            awaitRemoval(cluster, "bravo");
            awaitVolumes(second);
            awaitVolumes(first(cluster, "bravo"));
        });
    }

    @Test
    void a_repeated_join_does_not_take_an_empty_mount_point_for_the_first_drive() throws IOException {
        VolumeSite.run(1, cluster -> {
            first(cluster, "alpha").setOtherBytes(32 << 20);
            var _ = add(cluster, "alpha");
            var _ = cluster.create(1);
            cluster.site().host("alpha").bootWithout(first(cluster, "alpha"));
            cluster.site().host("alpha").prepare();
            assertFalse(Files.exists(first(cluster, "alpha").path().resolve("host")));
        });
    }
}
