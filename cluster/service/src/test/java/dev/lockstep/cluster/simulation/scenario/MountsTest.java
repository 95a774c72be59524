package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertRejected;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertWritten;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.await;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.write;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.backup.BackupCalls;
import dev.lockstep.cluster.backup.Destination;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.claim.ClaimCalls;
import dev.lockstep.cluster.claim.ClaimedDisk;
import dev.lockstep.cluster.procedure.DrainProcedure;
import dev.lockstep.cluster.procedure.ShutdownProcedure;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.schedule.ScheduleCalls;
import dev.lockstep.cluster.schedule.ScheduleRequest;
import dev.lockstep.cluster.simulation.SimulatedMounts;
import dev.lockstep.cluster.simulation.SimulatedPool;
import dev.lockstep.cluster.simulation.etcd.SimulatedEtcd;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.volume.VolumeClaim;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/// The claims on mounted volumes, their fence, and the disks of their holders.
class MountsTest {
    private static final String[] ALL = {"alpha", "bravo", "charlie"};

    private static SimulatedMounts mounts(VolumeSite cluster, String host) {
        return cluster.site().host(host).mounts();
    }

    private static ClaimedDisk createOnAlpha(VolumeSite cluster) throws IOException, InterruptedException {
        var _ = cluster.create(3);
        ClaimedDisk disk = mounts(cluster, "alpha").map(VOLUME, false);
        write(disk, 2);
        var _ = cluster.awaitVolume("bravo", it -> "alpha".equals(it.primary()) && it.settled());
        return disk;
    }

    @Test
    void a_former_holder_cannot_write_after_its_successor_has_released_the_volume() throws IOException {
        VolumeSite.run(3, cluster -> {
            ClaimedDisk stale = createOnAlpha(cluster);
            assertRejected("held by alpha", () -> mounts(cluster, "bravo").map(VOLUME, false));
            cluster.kill("alpha");
            cluster.site().topology().setCut("alpha", SimulatedEtcd.EXTERNAL, true);
            Task<Boolean> late = Task.start("late write", () -> {
                stale.write(3 * 4096, ByteBuffer.allocate(4096), WriteFlag.DURABLE);
                return true;
            });
            ClaimedDisk taken = mounts(cluster, "bravo").map(VOLUME, true);
            write(taken, 3);
            mounts(cluster, "bravo").unmap(VOLUME, taken);

            // Without etcd, alpha's catalog still shows its claim.
            cluster.start("alpha");
            assertRejected(ClaimedDisk.REVOKED, () -> late.await(Duration.ofMinutes(2), "it hangs"));
            try (BlockDevice plain = cluster.open("charlie")) {
                write(plain, 4);
            }
            cluster.site().topology().repairLinks();
            var _ = await(() -> VolumeClaim.all(cluster.site().host("alpha").catalog()), Collection::isEmpty);
            assertWritten(mounts(cluster, "alpha").map(VOLUME, false), 1, 2, 3, 4);
        });
    }

    @Test
    void an_idle_device_stays_disabled_when_its_host_gets_the_volume_back() throws IOException {
        VolumeSite.run(3, cluster -> {
            ClaimedDisk first = createOnAlpha(cluster);
            ClaimedDisk second = mounts(cluster, "bravo").map(VOLUME, true);
            ClaimedDisk third = mounts(cluster, "alpha").map(VOLUME, true);
            assertRejected(ClaimedDisk.REVOKED, () -> write(first, 3));
            assertRejected(ClaimedDisk.REVOKED, () -> write(second, 3));
            mounts(cluster, "bravo").unmap(VOLUME, second);
            write(third, 3);
        });
    }

    @Test
    void a_device_waits_through_a_long_outage_and_a_full_pool() throws IOException {
        VolumeSite.run(3, cluster -> {
            ClaimedDisk disk = createOnAlpha(cluster);
            cluster.kill("bravo", "charlie");
            Task<Boolean> waiting = startWrite(disk, 3);
            assertFalse(waiting.join(Duration.ofMinutes(8)));
            cluster.kill("alpha");
            assertFalse(waiting.join(Duration.ofMinutes(8)));
            cluster.start(ALL);
            assertTrue(waiting.await(Duration.ofMinutes(2), "it hangs"));
            var _ = cluster.awaitVolume("alpha", VolumeStatus::settled);

            cluster.site().hosts().forEach(it -> it.setDisk(SimulatedPool.Condition.FULL));
            waiting = startWrite(disk, 100);
            assertFalse(waiting.join(Duration.ofSeconds(30)));
            cluster.site().hosts().forEach(it -> it.setDisk(SimulatedPool.Condition.WORKING));
            assertTrue(waiting.await(Duration.ofMinutes(5), "it hangs"));
            assertWritten(disk, 1, 2, 3, 100);
        });
    }

    @Test
    void the_requests_of_a_failed_device_do_not_wait_for_a_hung_service() throws IOException {
        VolumeSite.run(3, cluster -> {
            ClaimedDisk disk = createOnAlpha(cluster);
            cluster.site().host("alpha").suspend();
            Task<Boolean> waiting = startWrite(disk, 3);
            // The periodic check begins meanwhile.
            assertFalse(waiting.join(Duration.ofSeconds(6)));
            disk.fail("it was detached");
            assertRejected("it was detached", () -> waiting.await(Duration.ofSeconds(1), "it hangs"));
            assertRejected("it was detached", () -> startWrite(disk, 4).await(Duration.ofSeconds(1), "it hangs"));
        });
    }

    @Test
    void overlapping_unflushed_writes_survive_a_crash_of_all_services() throws IOException {
        VolumeSite.run(3, cluster -> {
            ClaimedDisk disk = createOnAlpha(cluster);
            disk.write(0, ByteBuffer.allocate(512), WriteFlag.NONE);
            disk.write(0, ByteBuffer.allocate(1024), WriteFlag.NONE);
            cluster.kill(ALL);
            cluster.start(ALL);
            write(disk, 3);
        });
    }

    @Test
    void the_next_mount_server_continues_a_device_unless_the_volume_was_taken() throws IOException {
        VolumeSite.run(3, cluster -> {
            ClaimedDisk first = createOnAlpha(cluster);
            // A crash whose writes have been verified does not count.
            first.write(0, ByteBuffer.allocate(512), WriteFlag.NONE);
            cluster.kill(ALL);
            cluster.start(ALL);
            write(first, 3);
            Time.sleep(Duration.ofSeconds(6));
            ClaimedDisk second = mounts(cluster, "alpha").crash(first).get();
            write(second, 4);
            assertWritten(second, 1, 2, 3, 4);

            Supplier<ClaimedDisk> restart = mounts(cluster, "alpha").crash(second);
            mounts(cluster, "bravo").unmap(VOLUME, mounts(cluster, "bravo").map(VOLUME, true));
            assertRejected(ClaimedDisk.REVOKED, () -> write(restart.get(), 5));
        });
    }

    @Test
    void the_next_mount_server_fails_a_device_whose_unflushed_writes_may_be_lost() throws IOException {
        VolumeSite.run(3, cluster -> {
            String member = cluster.create(1).getFirst();
            String holder = member.equals("alpha") ? "bravo" : "alpha";
            ClaimedDisk disk = mounts(cluster, holder).map(VOLUME, false);
            disk.write(8192, ByteBuffer.allocate(4096).put(0, (byte) 1), WriteFlag.NONE);
            Supplier<ClaimedDisk> restart = mounts(cluster, holder).crash(disk);
            cluster.kill(holder);
            cluster.site().host(member).powerOff();
            ClaimedDisk next = restart.get();
            cluster.start(member, holder);
            assertRejected("lost writes", next::flush);
            assertNull(next.safeGeneration());
        });
    }

    private static Task<Boolean> startWrite(BlockDevice disk, int block) {
        return Task.start("write", () -> {
            write(disk, block);
            return true;
        });
    }

    @Test
    void unflushed_writes_that_are_lost_while_the_service_is_down_fail_the_device() throws IOException {
        VolumeSite.run(3, cluster -> {
            String member = cluster.create(1).getFirst();
            String holder = member.equals("alpha") ? "bravo" : "alpha";
            ClaimedDisk disk = mounts(cluster, holder).map(VOLUME, false);
            // The power cut keeps each of them only by chance.
            for (int block = 2; block < 60; block++) {
                disk.write(block * 4096L, ByteBuffer.allocate(4096).put(0, (byte) 1), WriteFlag.NONE);
            }
            cluster.kill(holder);
            cluster.site().host(member).powerOff();
            cluster.start(member, holder);
            assertRejected("lost writes", disk::flush);
            cluster.awaitAttention(member, "its device has failed");
            mounts(cluster, holder).unmap(VOLUME, disk);
            write(mounts(cluster, holder).map(VOLUME, false), 2);
        });
    }

    @Test
    void a_recovery_from_an_outdated_copy_fails_the_device() throws IOException {
        VolumeSite.run(3, cluster -> {
            ClaimedDisk disk = createOnAlpha(cluster);
            cluster.kill("charlie");
            write(disk, 3);
            var _ = cluster.awaitVolume("alpha", it -> it.inSync() == 2);
            Time.sleep(Duration.ofSeconds(20));
            cluster.kill("alpha", "bravo");
            cluster.start("charlie");
            Time.sleep(Duration.ofSeconds(20));
            var _ = cluster.on("charlie").recover(VOLUME, "charlie", true);
            cluster.start("alpha");
            assertRejected("lost writes", () -> startWrite(disk, 4).await(Duration.ofMinutes(2), "it hangs"));
        });
    }

    @Test
    void nothing_overwrites_the_volume_of_a_holder_that_does_not_respond() throws IOException {
        VolumeSite.run(3, cluster -> {
            ClaimedDisk disk = createOnAlpha(cluster);
            ClusterClient bravo = cluster.on("bravo");
            var _ = bravo.call(SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of("vm1@old"), false, false, false));
            cluster.kill("alpha");
            cluster.awaitAttention("bravo", "does not report its mounts");
            String held = "held by alpha";
            assertRejected(held, () -> bravo.delete(VOLUME, true));
            assertRejected(
                    held,
                    () -> bravo.call(SnapshotCalls.REVERT, new SnapshotCalls.Revert("vm1@old", false, false, false)));
            assertRejected(
                    held,
                    () -> bravo.call(
                            SnapshotCalls.CREATE,
                            new SnapshotCalls.Create(List.of("vm1@restore"), false, false, true)));
            assertRejected(held, () -> bravo.call(ClaimCalls.RELEASE, new ClaimCalls.Release(VOLUME, null, false)));
            assertRejected(held, () -> new ShutdownProcedure(bravo, false, _ -> {}).run(Duration.ZERO));
            assertRejected(held, () -> new DrainProcedure(bravo, "alpha", _ -> {}).remove(false));
            assertRejected(held, () -> cluster.open("bravo"));

            // The device must not reach another volume with the same name.
            var _ = bravo.call(ClaimCalls.RELEASE, new ClaimCalls.Release(VOLUME, null, true));
            bravo.delete(VOLUME, true);
            var _ = bravo.create(VOLUME, VolumeSite.VOLUME_BYTES, 2);
            cluster.start("alpha");
            assertRejected(ClaimedDisk.REVOKED, () -> write(disk, 3));
        });
    }

    @Test
    void a_recovery_from_an_outdated_copy_fails_the_device_while_its_service_runs() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> members = cluster.create(2);
            String holder = Stream.of(ALL)
                    .filter(it -> !members.contains(it))
                    .findFirst()
                    .orElseThrow();
            ClaimedDisk disk = mounts(cluster, holder).map(VOLUME, false);
            cluster.kill(members.getLast());
            write(disk, 3);
            var _ = cluster.awaitVolume(holder, it -> it.inSync() == 1);
            cluster.kill(members.getFirst());
            Task<Boolean> waiting = startWrite(disk, 4);
            cluster.start(members.getLast());
            Time.sleep(Duration.ofSeconds(20));
            var _ = cluster.on(holder).recover(VOLUME, members.getLast(), true);
            assertThrows(IOException.class, () -> waiting.await(Duration.ofMinutes(2), "it hangs"));
            assertTrue(waiting.join(Duration.ZERO));
            assertThrows(IOException.class, () -> assertWritten(disk, 1));
            cluster.awaitAttention(holder, "lost writes");
        });
    }

    @Test
    void an_isolated_primary_cannot_write_after_a_forced_mount() throws IOException {
        VolumeSite.run(3, cluster -> {
            ClaimedDisk stale = createOnAlpha(cluster);
            Stream.of("bravo", "charlie", SimulatedEtcd.EXTERNAL)
                    .forEach(it -> cluster.site().topology().setCut("alpha", it, true));
            Task<Boolean> late = startWrite(stale, 3);
            ClaimedDisk taken = mounts(cluster, "bravo").map(VOLUME, true);
            taken.write(3 * 4096, ByteBuffer.allocate(4096), WriteFlag.DURABLE);
            cluster.site().topology().repairLinks();
            assertRejected(ClaimedDisk.REVOKED, () -> late.await(Duration.ofMinutes(2), "it hangs"));
            var _ = cluster.awaitVolume("bravo", VolumeStatus::settled);
            mounts(cluster, "bravo").unmap(VOLUME, taken);
            mounts(cluster, "alpha").unmap(VOLUME, stale);
            ClaimedDisk again = mounts(cluster, "alpha").map(VOLUME, false);
            var _ = cluster.awaitVolume("bravo", it -> "alpha".equals(it.primary()));
            ByteBuffer block = ByteBuffer.allocate(4096);
            again.read(3 * 4096, block);
            assertEquals(ByteBuffer.allocate(4096), block.clear());
        });
    }

    @Test
    @Slow
    void a_device_waits_through_a_forced_shutdown_and_the_loss_of_etcd() throws IOException {
        VolumeSite.run(3, cluster -> {
            ClaimedDisk disk = createOnAlpha(cluster);
            var _ = new ShutdownProcedure(cluster.on("bravo"), true, _ -> {}).run(Duration.ZERO);
            Task<Boolean> waiting = startWrite(disk, 3);
            assertFalse(waiting.join(Duration.ofMinutes(2)));
            cluster.start(ALL);
            assertTrue(waiting.await(Duration.ofMinutes(2), "it hangs"));

            var _ = cluster.awaitVolume("bravo", VolumeStatus::settled);
            cluster.kill(ALL);
            cluster.site().etcd().wipe();
            cluster.start(ALL);
            waiting = startWrite(disk, 4);
            cluster.awaitAttention("bravo", "cluster recover");
            assertTrue(cluster.on("bravo").recover(false).restored());
            assertTrue(waiting.await(Duration.ofMinutes(2), "it hangs"));
            assertRejected("held by alpha", () -> mounts(cluster, "bravo").map(VOLUME, false));
            assertWritten(disk, 1, 2, 3, 4);
        });
    }

    @Test
    void a_drain_leaves_the_mount_and_the_last_replica_delays_its_stop() throws IOException {
        VolumeSite.run(3, cluster -> {
            String member = cluster.create(1).getFirst();
            ClaimedDisk disk = mounts(cluster, member).map(VOLUME, false);
            List<String> progress = new ArrayList<>();
            new DrainProcedure(cluster.on(member), member, progress::add).drain(true, false, true);
            assertTrue(progress.toString().contains(member + " still holds vm1"), progress::toString);
            write(disk, 2);

            String next = cluster.awaitVolume(member, VolumeStatus::settled)
                    .members()
                    .getFirst()
                    .host();
            assertNotEquals(member, next);
            Task<?> stop = Task.run("stop", cluster.site().host(next)::stop);
            assertFalse(stop.join(Duration.ofSeconds(10)));
            write(disk, 3);
            mounts(cluster, member).unmap(VOLUME, disk);
            assertTrue(stop.join(Duration.ofSeconds(5)));
        });
    }

    @Test
    void a_schedule_freezes_a_mounted_volume_and_a_failed_snapshot_thaws_it() throws IOException {
        VolumeSite.run(3, cluster -> {
            ClaimedDisk disk = createOnAlpha(cluster);
            SimulatedMounts mounts = mounts(cluster, "alpha");
            ClusterClient alpha = cluster.on("alpha");
            mounts.onFreeze(() -> cluster.kill("bravo", "charlie"));
            assertThrows(
                    IOException.class,
                    () -> alpha.call(
                            SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of("vm1@failed"), false, true, false)));
            assertFalse(mounts.isFrozen());
            cluster.start("bravo", "charlie");
            mounts.onFreeze(() -> write(disk, 3));

            var _ = alpha.call(
                    ScheduleCalls.SET_SNAPSHOTS,
                    new ScheduleCalls.SetSnapshots(
                            new ScheduleRequest(VOLUME, null, 20, 1, 0, 0, 0, 0, "UTC", null), true));
            Task.Work<List<Boolean>> quiesced =
                    () -> Stream.of(alpha.call(SnapshotCalls.LIST, new SnapshotCalls.Listing(VOLUME, false)))
                            .map(it -> it.quiesced())
                            .toList();
            var _ = await(quiesced, it -> it.contains(true) && !mounts.isFrozen());
            mounts.unmap(VOLUME, disk);
            var _ = await(quiesced, it -> it.contains(false));
        });
    }

    @Test
    void a_backup_freezes_a_mounted_volume() throws IOException {
        VolumeSite.run(3, cluster -> {
            ClaimedDisk disk = createOnAlpha(cluster);
            ClusterClient bravo = cluster.on("bravo");
            String repository = RecordJson.text(
                    new Destination(cluster.site().shared().resolve("backups").toString(), null, null));
            ScheduleRequest hourly = new ScheduleRequest(VOLUME, null, 3600, 1, 0, 0, 0, 0, "UTC", null);
            var _ = bravo.call(
                    BackupCalls.SCHEDULE,
                    new BackupCalls.SetSchedule(hourly, repository, false, true, null, null, false, 0));
            var _ = await(
                    () -> bravo.status().schedules().getFirst().runs().getFirst(), it -> it.lastSuccess() != null);
            assertTrue(bravo.call(SnapshotCalls.LIST, new SnapshotCalls.Listing(VOLUME, false))[0].quiesced());
            assertFalse(mounts(cluster, "alpha").isFrozen());
            mounts(cluster, "alpha").unmap(VOLUME, disk);
        });
    }
}
