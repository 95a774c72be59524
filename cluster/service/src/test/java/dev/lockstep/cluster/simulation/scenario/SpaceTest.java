package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertRejected;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.SnapshotBackup;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.copy.Comparison;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.backup.ClusterRestore;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.procedure.SpaceEstimate;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.report.VolumeStatus.Health;
import dev.lockstep.cluster.simulation.SimulatedPool;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.snapshot.record.SnapshotStatus;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.cluster.volume.VolumeCalls.Demand;
import dev.lockstep.colo.volume.ClientServer;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.OptionalLong;
import java.util.concurrent.CancellationException;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;

/// Restores, imports and clones beside pools that are nearly full. A copy leaves 8 of a pool's 64 MiB free.
@Slow
class SpaceTest {
    private static final int MIB = 1 << 20;

    /// Leaves 64 KiB for a restore, beside one replica.
    private static final long NEARLY_FULL = 55L * MIB - (64 << 10);

    private static BlockDevice image(int bytes, int value) throws IOException {
        BlockDevice image = new MemoryDevice(bytes);
        fill(image, bytes, value);
        return image;
    }

    private static void fill(BlockDevice disk, int bytes, int value) throws IOException {
        byte[] data = new byte[bytes];
        Arrays.fill(data, (byte) value);
        disk.write(0, ByteBuffer.wrap(data), WriteFlag.NONE);
        disk.flush();
    }

    /// Backs up a disk whose bytes are all 7, and restores it as the volume.
    private static void restore(VolumeSite cluster, int bytes, Consumer<String> progress)
            throws IOException, InterruptedException {
        Location location = Location.parse(cluster.site().shared().toString(), null);
        try (Repository repository = Repository.open(location, Repository.Access.CREATE, null)) {
            SnapshotBackup.Disk disk = new SnapshotBackup.Disk(VOLUME, VOLUME, VOLUME, image(bytes, 7), null, null);
            var _ = new SnapshotBackup(Names.randomId(), Time.now(), List.of(disk), Map.of(), false)
                    .writeTo(repository, _ -> {});
            Manifest.Backup backup = repository.manifest().backups().getLast();
            new ClusterRestore(
                            cluster.on("alpha"),
                            cluster.site().host("alpha").network(),
                            repository,
                            backup,
                            true,
                            progress)
                    .volume(backup.disks().getFirst(), VOLUME);
        }
        try (BlockDevice volume = cluster.open("bravo")) {
            assertEquals(
                    OptionalLong.empty(),
                    new Comparison(new Gate(image(bytes, 7)), new Gate(volume), bytes, CopyOptions.DEFAULT).run());
        }
    }

    private static SnapshotStatus[] snapshots(VolumeSite cluster) throws IOException, InterruptedException {
        return cluster.on("alpha").call(SnapshotCalls.LIST, new SnapshotCalls.Listing(VOLUME, false));
    }

    @Test
    void a_restore_needs_space_only_for_what_differs_and_changes_nothing_without_it() throws IOException {
        VolumeSite.run(3, cluster -> {
            cluster.create(3).stream()
                    .skip(1)
                    .forEach(it -> cluster.site().host(it).occupy(NEARLY_FULL));
            assertRejected("whose pool has room for 64", () -> restore(cluster, MIB, _ -> {}));
            assertEquals(0, snapshots(cluster).length);
            try (BlockDevice disk = cluster.open("alpha")) {
                VolumeSite.assertWritten(disk, 1);
                fill(disk, MIB, 7);
                VolumeSite.write(disk, 3);
            }
            restore(cluster, MIB, _ -> {});
            assertEquals(4096, snapshots(cluster)[0].usedBytes());
        });
    }

    @Test
    void a_restore_leaves_out_a_replica_without_space_until_it_has_some() throws IOException {
        for (int index : List.of(0, 2)) {
            VolumeSite.run(3, cluster -> {
                String full = cluster.create(3).get(index);
                cluster.site().host(full).occupy(NEARLY_FULL);
                Time.sleep(Duration.ofSeconds(2));
                List<String> lines = new ArrayList<>();
                restore(cluster, MIB, lines::add);
                assertTrue(lines.toString().contains("of space on " + full), lines::toString);
                Time.sleep(Duration.ofSeconds(30));
                assertEquals(2, cluster.on("alpha").volume(VOLUME).inSync());
                if (index == 0) {
                    cluster.site().host(full).occupy(0);
                } else {
                    var _ = cluster.on("alpha")
                            .call(
                                    SnapshotCalls.DELETE,
                                    new SnapshotCalls.Delete(VOLUME + "@" + snapshots(cluster)[0].name(), false));
                }
                var _ = cluster.awaitVolume("alpha", VolumeStatus::settled);
            });
        }
    }

    @Test
    void a_new_volume_is_restored_on_the_hosts_that_can_take_it() throws IOException {
        VolumeSite.run(3, cluster -> {
            cluster.site().hosts().forEach(it -> it.occupy(47L * MIB));
            assertRejected("too few hosts can take", () -> restore(cluster, 10 * MIB, _ -> {}));
            cluster.site().host("bravo").occupy(0);
            cluster.site().host("charlie").setDisk(SimulatedPool.Condition.FULL);
            restore(cluster, 10 * MIB, _ -> {});
            assertEquals("bravo", cluster.on("alpha").volume(VOLUME).primary());
            cluster.site().hosts().forEach(it -> it.occupy(0));
            cluster.site().host("charlie").setDisk(SimulatedPool.Condition.WORKING);
            assertEquals(3, cluster.awaitVolume("alpha", VolumeStatus::settled).inSync());
        });
    }

    @Test
    void an_interrupted_restore_shows_as_unavailable_and_can_be_repeated_with_a_larger_disk() throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(3);
            assertThrows(
                    CancellationException.class,
                    () -> restore(cluster, MIB, _ -> {
                        throw new CancellationException();
                    }));
            assertEquals(Health.UNAVAILABLE, cluster.on("alpha").volume(VOLUME).health());
            restore(cluster, 2 * MIB, _ -> {});
            var _ = cluster.awaitVolume("alpha", it -> it.health() == Health.HEALTHY);
        });
    }

    /// Does what a restore does until it is killed after one block.
    private static void beginOtherRestore(VolumeSite cluster) throws IOException, InterruptedException {
        ClusterClient client = cluster.on("bravo");
        var _ = client.call(SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of("vm1@other"), false, false, true));
        RemoteOptions export = RemoteOptions.of(client.volume(VOLUME).exportWith(ClientServer.RESERVED));
        try (BlockDevice disk = cluster.site().host("bravo").network().open(export)) {
            VolumeSite.write(disk, 3);
        }
    }

    @Test
    void a_restore_fails_if_another_has_begun_since_its_comparison() throws IOException {
        VolumeSite.run(3, cluster -> {
            restore(cluster, MIB, _ -> {});
            assertRejected(
                    "another restore",
                    () -> restore(cluster, MIB, line -> {
                        if (line.startsWith("restoring")) {
                            assertDoesNotThrow(() -> beginOtherRestore(cluster));
                        }
                    }));
            assertEquals(Health.UNAVAILABLE, cluster.on("alpha").volume(VOLUME).health());
            restore(cluster, MIB, _ -> {});
        });
    }

    @Test
    void the_space_of_a_finished_import_is_not_counted_again() throws IOException {
        VolumeSite.run(3, cluster -> {
            ClusterClient client = cluster.on("alpha");
            cluster.site().hosts().forEach(it -> it.occupy(48L * MIB));
            var _ = client.create(new Demand(VOLUME, 6L * MIB, 6L * MIB, 3), null, _ -> {});
            Time.sleep(Duration.ofSeconds(65));
            beginOtherRestore(cluster);
            assertEquals(
                    Map.of("two", 3),
                    client.planSpace(List.of(new Demand("two", 6L * MIB, 6L * MIB, 3)), false)
                            .replicas());
        });
    }

    @Test
    void imports_and_clones_count_each_other_but_not_zeroes() throws IOException {
        VolumeSite.run(3, cluster -> {
            ClusterClient client = cluster.on("alpha");
            restore(cluster, 6 * MIB, _ -> {});
            var _ = client.call(SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of("vm1@s"), false, false, false));
            cluster.site().hosts().forEach(it -> it.occupy(44L * MIB));
            SpaceEstimate space = new SpaceEstimate();
            space.add("one", new Gate(image(6 * MIB, 1)), 6L * MIB, 3, null);
            space.add("zeroes", new Gate(image(6 * MIB, 0)), 6L * MIB, 3, null);
            assertEquals(
                    Map.of("one", 3, "zeroes", 3),
                    space.check(client, false, _ -> {}).replicas());
            Demand one = space.demand("one");
            assertRejected(
                    "the volume two",
                    () -> client.planSpace(List.of(one, new Demand("two", one.data(), one.size(), 3)), false));

            VolumeCalls.CloneVolume clone = new VolumeCalls.CloneVolume("copy", "vm1@s", null, null, null);
            var _ = client.create(
                    one,
                    null,
                    _ -> assertRejected("copies that are under way", () -> client.call(VolumeCalls.CLONE, clone)));
            var _ = client.call(VolumeCalls.CLONE, clone);
        });
    }
}
