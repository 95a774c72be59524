package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME_BYTES;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertRejected;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertWritten;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.await;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.write;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Slow;
import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.SimulatedPool;
import dev.lockstep.cluster.simulation.SimulatedPool.Condition;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Hosts with several drives. The volume begins on the first drive of each host.
@Slow
class DrivesTest {
    private static final List<String> HOSTS = Site.NAMES.subList(0, 3);

    static SimulatedPool first(VolumeSite cluster, String host) {
        return cluster.site().host(host).drives().getFirst();
    }

    static SimulatedPool add(VolumeSite cluster, String host) throws IOException, InterruptedException {
        SimulatedPool drive = cluster.site().host(host).plugDrive();
        add(cluster, host, drive.path());
        return drive;
    }

    static void add(VolumeSite cluster, String host, Path path) throws IOException, InterruptedException {
        var _ = cluster.on("alpha").addDrive(host, path.toString(), "", false);
    }

    static void removeFirst(VolumeSite cluster, String host) throws IOException, InterruptedException {
        var _ = cluster.on(host).removeDrive(null, first(cluster, host).path().toString(), false);
    }

    static void setRebuildRate(VolumeSite cluster, long bytesPerSecond) throws IOException, InterruptedException {
        var _ = cluster.on("alpha")
                .call(ClusterCalls.SET, new ClusterCalls.Settings(null, null, null, bytesPerSecond, null, null));
    }

    /// Starts a move from a host's first drive, and returns the target. It lasts until the rebuild rate is raised.
    static SimulatedPool beginMove(VolumeSite cluster, String host) throws IOException, InterruptedException {
        SimulatedPool target = add(cluster, host);
        var _ = cluster.on("alpha").resize(VOLUME, 8 * VOLUME_BYTES);
        setRebuildRate(cluster, 1 << 20);
        removeFirst(cluster, host);
        awaitVolumes(target, VOLUME);
        return target;
    }

    /// Leaves alpha in the middle of a move of an earlier release, which fills an empty replica from another host.
    /// Returns the target, on which writes fail.
    static SimulatedPool beginReleasedMove(VolumeSite cluster) throws IOException, InterruptedException {
        SimulatedPool target = add(cluster, "alpha");
        target.setCondition(Condition.FAILING);
        cluster.site().host("alpha").stop();
        CatalogStore store = new CatalogStore(cluster.site().etcd().client("operator"), "operator");
        VolumeRecord volume = store.refresh().volume(VOLUME);
        var _ = await(
                store::refresh,
                it -> !it.membership(volume).orElseThrow().inSync().contains("alpha"));
        var _ = store.update(view -> {
            CatalogEdit edit = new CatalogEdit();
            for (DriveRecord it : DriveRecord.of(view.catalog(), "alpha")) {
                if (it.id().equals(DriveRecord.FIRST)) {
                    edit.put(it.key(), new DriveRecord(it.id(), it.host(), it.path(), it.driveClass(), true));
                } else {
                    edit.put(ReplicaDrive.key("alpha", volume), new ReplicaDrive(it.id(), true, DriveRecord.FIRST));
                }
            }
            return edit;
        });
        cluster.start("alpha");
        awaitVolumes(target, VOLUME);
        return target;
    }

    static void awaitRemoval(VolumeSite cluster, String host) throws IOException, InterruptedException {
        var _ = await(
                () -> DriveRecord.of(cluster.site().host(host).catalog(), host),
                all -> all.stream().noneMatch(DriveRecord::removing));
    }

    static void awaitVolumes(SimulatedPool drive, String... names) throws IOException, InterruptedException {
        var _ = await(drive::volumes, List.of(names)::equals);
    }

    static HostReport report(VolumeSite cluster, String host) throws IOException, InterruptedException {
        return cluster.on(host).call(HostCalls.REPORT, new HostCalls.Report(null));
    }

    static void assertHealthy(VolumeSite cluster, int... blocks) throws IOException, InterruptedException {
        var _ = cluster.awaitVolume("alpha", VolumeStatus::settled);
        try (BlockDevice disk = cluster.open("alpha")) {
            assertWritten(disk, blocks);
        }
    }

    @ParameterizedTest
    @EnumSource(names = "WORKING", mode = EnumSource.Mode.EXCLUDE)
    void a_fault_of_the_first_drive_rebuilds_only_its_replica_on_the_second(Condition fault) throws IOException {
        VolumeSite.run(3, cluster -> {
            cluster.setReplaceAfter(15);
            String host = cluster.create(3).getFirst();
            SimulatedPool second = add(cluster, host);
            var _ = cluster.on(host).create("other", VOLUME_BYTES, 3);
            assertEquals(List.of("other"), second.volumes());

            first(cluster, host).setCondition(fault);
            try (BlockDevice disk = cluster.open(host)) {
                write(disk, 2);
            }
            var _ = await(
                    () -> {
                        assertTrue(cluster.on(host).volume("other").settled());
                        return second.volumes();
                    },
                    it -> it.contains(VOLUME));
            assertHealthy(cluster, 1, 2);
            assertEquals(null, report(cluster, host).poolFault());

            first(cluster, host).setCondition(Condition.WORKING);
            awaitVolumes(first(cluster, host));
            var _ = await(() -> cluster.on(host).status().attention(), List::isEmpty);
        });
    }

    @ParameterizedTest
    @ValueSource(ints = {3, 5})
    void two_replicas_are_rebuilt_from_the_third_and_their_dead_drives_removed(int hostCount) throws IOException {
        VolumeSite.run(hostCount, cluster -> {
            cluster.setReplaceAfter(15);
            List<String> hosts = cluster.create(3).subList(0, 2);
            for (String host : hosts) {
                var _ = add(cluster, host);
            }
            hosts.forEach(it -> first(cluster, it).setCondition(Condition.DEAD));
            for (String host : hosts) {
                removeFirst(cluster, host);
            }
            for (String host : hosts) {
                awaitRemoval(cluster, host);
            }
            assertHealthy(cluster, 1);
            assertEquals(
                    hostCount == 3,
                    VolumeSite.members(cluster.on("alpha").volume(VOLUME)).containsAll(hosts));
        });
    }

    @ParameterizedTest
    @ValueSource(ints = {1, 2, 3})
    void drives_of_all_hosts_are_removed_at_once_while_a_client_writes(int replicas) throws IOException {
        VolumeSite.run(replicas, cluster -> {
            List<String> hosts = cluster.create(replicas);
            var _ = cluster.on("alpha")
                    .call(SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of("vm1@a"), false, false, false));
            for (String host : hosts) {
                var _ = add(cluster, host);
            }
            try (BlockDevice disk = cluster.open("alpha")) {
                for (String host : hosts) {
                    removeFirst(cluster, host);
                }
                var _ = await(
                        () -> {
                            long began = Time.nanos();
                            write(disk, 2);
                            // The only replica waits for an election.
                            assertTrue(
                                    Time.since(began).toSeconds() < (replicas == 1 ? 5 : 2), "the client was blocked");
                            Catalog catalog = cluster.site().host("alpha").catalog();
                            assertTrue(catalog.records(ReplicaDrive.PREFIX, ReplicaDrive.class).values().stream()
                                            .filter(ReplicaDrive::moving)
                                            .count()
                                    <= 1);
                            return catalog.entries(DriveRecord.PREFIX);
                        },
                        it -> it.size() == replicas);
            }
            assertHealthy(cluster, 1, 2);
            for (String host : hosts) {
                assertEquals(List.of(), first(cluster, host).volumes());
            }
            assertEquals(
                    Collections.nCopies(replicas, 1),
                    cluster
                            .site()
                            .nodes()
                            .copies(cluster.on("alpha").volume(VOLUME).id())
                            .stream()
                            .map(it -> it.snapshots().size())
                            .toList());
            add(cluster, "alpha", first(cluster, "alpha").path());
            cluster.on("alpha").delete(VOLUME, true);
            var _ = await(() -> cluster.site().host("alpha").catalog().entries(ReplicaDrive.PREFIX), Map::isEmpty);
        });
    }

    @Test
    void swapped_or_unmounted_drives_receive_nothing_and_return_without_a_rebuild() throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(3);
            SimulatedHost host = cluster.site().host("bravo");
            SimulatedPool second = add(cluster, "bravo");
            SimulatedPool third = add(cluster, "bravo");
            host.bootSwapped(first(cluster, "bravo"), second);
            cluster.awaitAttention("alpha", "mount each drive at its own path");
            host.repairDrives();
            host.bootWithout(first(cluster, "bravo"));
            cluster.awaitAttention("alpha", "is missing");
            Time.sleep(Duration.ofSeconds(40));
            host.repairDrives();
            assertHealthy(cluster, 1);
            assertEquals(List.of(), second.volumes());
            assertEquals(List.of(), third.volumes());
        });
    }

    @Test
    void hosts_without_their_first_drives_and_etcd_find_the_others_and_recover_the_catalog() throws IOException {
        VolumeSite.run(3, cluster -> {
            for (String host : HOSTS) {
                first(cluster, host).setOtherBytes(32 << 20);
                var _ = add(cluster, host);
            }
            var _ = cluster.create(3);
            cluster.site().etcd().setAvailable(false);
            for (String host : HOSTS) {
                cluster.site().host(host).bootWithout(first(cluster, host));
            }
            cluster.start("alpha", "bravo", "charlie");
            var _ = await(
                    () -> report(cluster, "alpha").volumes().values(),
                    all -> all.stream().anyMatch(it -> it.node() != null));
            cluster.site().etcd().wipe();
            cluster.site().etcd().setAvailable(true);
            cluster.awaitAttention("alpha", "etcd has lost data");
            var _ = cluster.on("alpha").recover(false);
            assertHealthy(cluster, 1);
            cluster.site().hosts().forEach(SimulatedHost::repairDrives);
            var _ = await(() -> cluster.on("alpha").status().attention(), List::isEmpty);
        });
    }

    @Test
    void the_only_drive_of_a_host_is_replaced_at_its_path() throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(3);
            SimulatedPool drive = first(cluster, "bravo");
            assertRejected("it is the last drive of bravo", () -> removeFirst(cluster, "bravo"));
            drive.replace();
            cluster.awaitAttention("alpha", "is missing");
            assertRejected("another drive belongs at that path", () -> add(cluster, "bravo", drive.path()));
            removeFirst(cluster, "bravo");
            cluster.awaitAttention("alpha", "bravo has no further working drive");
            add(cluster, "bravo", drive.path());
            awaitRemoval(cluster, "bravo");
            assertEquals(List.of(VOLUME), drive.volumes());
            assertHealthy(cluster, 1);
        });
    }

    @Test
    void a_dead_drive_with_the_last_copy_stays_and_its_removal_is_cancelled() throws IOException {
        VolumeSite.run(1, cluster -> {
            var _ = cluster.create(1);
            SimulatedPool second = add(cluster, "alpha");
            first(cluster, "alpha").setCondition(Condition.DEAD);
            removeFirst(cluster, "alpha");
            var _ = await(
                    () -> report(cluster, "alpha").toString(), it -> it.contains("it may be the only current copy"));
            assertFalse(cluster.on("alpha")
                    .removeDrive(null, DriveRecord.FIRST, true)
                    .removing());
            first(cluster, "alpha").setCondition(Condition.WORKING);
            assertHealthy(cluster, 1);
            assertEquals(List.of(), second.volumes());
        });
    }

    @Test
    void a_released_move_that_loses_its_source_returns_to_the_old_copy() throws IOException {
        VolumeSite.run(2, cluster -> {
            var _ = cluster.create(2);
            SimulatedPool _ = beginReleasedMove(cluster);
            cluster.site().host("bravo").powerOff();
            var _ = await(
                    () -> cluster.site().host("alpha").catalog().records(ReplicaDrive.PREFIX, ReplicaDrive.class),
                    it -> it.containsValue(new ReplicaDrive(DriveRecord.FIRST, true, "")));
            var _ = await(
                    () -> report(cluster, "alpha").volumes().values(),
                    all -> all.stream().anyMatch(it -> it.node() != null && it.failure() == null));
            var _ = cluster.on("alpha").recover(VOLUME, "alpha", true);
            try (BlockDevice disk = cluster.open("alpha")) {
                assertWritten(disk, 1);
            }
        });
    }

    @Test
    void the_old_copy_of_a_replica_that_differs_from_the_other_is_kept() throws IOException {
        VolumeSite.run(2, cluster -> {
            var _ = cluster.create(2);
            SimulatedPool second = add(cluster, "alpha");
            cluster.site().nodes().corrupt("bravo", VOLUME, 4096);
            removeFirst(cluster, "alpha");
            cluster.awaitAttention("alpha", "because the right copy of vm1 is unknown");
            assertEquals(List.of(VOLUME), second.volumes());
            assertEquals(List.of(VOLUME), first(cluster, "alpha").volumes());
        });
    }

    @Test
    void a_spare_host_takes_the_replica_of_a_hung_drive() throws IOException {
        VolumeSite.run(4, cluster -> {
            cluster.setReplaceAfter(15);
            String host = cluster.create(3).getFirst();
            SimulatedPool second = add(cluster, host);
            first(cluster, host).setCondition(Condition.HUNG);
            var _ = cluster.awaitVolume("alpha", it -> it.settled() && !host.equals(it.primary()));
            assertEquals(List.of(), second.volumes());
            first(cluster, host).setCondition(Condition.WORKING);
            awaitVolumes(first(cluster, host));
            assertHealthy(cluster, 1);
        });
    }

    @Test
    void backups_and_events_outlast_the_first_drives() throws IOException {
        BackupsTest.run(backups -> {
            VolumeSite cluster = backups.cluster();
            var _ = backups.set(3, 0, false);
            List<SimulatedHost> hosts = cluster.site().hosts();
            for (SimulatedHost host : hosts) {
                var _ = add(cluster, host.name());
                removeFirst(cluster, host.name());
                awaitRemoval(cluster, host.name());
            }
            hosts.forEach(SimulatedHost::kill);
            cluster.start(hosts.stream().map(SimulatedHost::name).toArray(String[]::new));
            assertHealthy(cluster, 1);
            assertFalse(Files.exists(first(cluster, "alpha").path().resolve(Pool.DESTINATIONS)));
            assertTrue(
                    Files.readString(hosts.getFirst().drives().getLast().path().resolve("events.jsonl"))
                            .contains("volume create"));
            new BackupsTest.Backups(cluster, cluster.on("alpha"), backups.directory()).backUp(true);
        });
    }

    @Test
    void a_restore_must_fit_on_the_drive_of_the_replica() throws IOException {
        VolumeSite.run(1, cluster -> {
            var _ = cluster.create(1);
            var _ = add(cluster, "alpha");
            first(cluster, "alpha").setOtherBytes(55 << 20);
            ClusterClient client = cluster.on("alpha");
            assertRejected(
                    "has room for 0",
                    () -> client.planSpace(List.of(new VolumeCalls.Demand(VOLUME, VOLUME_BYTES, 0, 0)), false));
            assertEquals(
                    Map.of("new", 1),
                    client.planSpace(List.of(new VolumeCalls.Demand("new", VOLUME_BYTES, VOLUME_BYTES, 1)), false)
                            .replicas());
        });
    }

    @Test
    void unsuitable_directories_are_rejected() throws IOException {
        VolumeSite.run(2, cluster -> {
            SimulatedPool second = add(cluster, "alpha");
            assertRejected("it is already the drive", () -> add(cluster, "alpha", second.path()));
            assertRejected(
                    "it is already the drive",
                    () -> add(cluster, "alpha", first(cluster, "alpha").path()));
            assertRejected("it belongs to the host 'alpha'", () -> add(cluster, "bravo", second.path()));
            assertRejected(
                    "cannot read the directory",
                    () -> add(cluster, "alpha", second.path().resolve("sub")));
            assertRejected(
                    "lies within",
                    () -> add(
                            cluster,
                            "alpha",
                            Files.createDirectory(second.path().resolve("sub"))));
            assertRejected("must be absolute", () -> add(cluster, "alpha", Path.of("relative")));
            SimulatedPool third = cluster.site().host("alpha").plugDrive();
            Files.createDirectory(third.path().resolve("old@01"));
            assertRejected("it has replicas", () -> add(cluster, "alpha", third.path()));
            SimulatedPool fourth = cluster.site().host("alpha").plugDrive();
            third.unmount();
            fourth.unmount();
            assertRejected("on the root file system", () -> add(cluster, "alpha", third.path()));
            var _ = cluster.on("alpha").addDrive(null, third.path().toString(), "", true);
            assertRejected("shares a file system", () -> add(cluster, "alpha", fourth.path()));
        });
    }
}
