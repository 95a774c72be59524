package dev.lockstep.it.cluster;

import static dev.lockstep.it.cluster.TestCluster.SIZE;
import static dev.lockstep.it.cluster.TestCluster.assertRejected;
import static dev.lockstep.it.cluster.TestCluster.assertWritten;
import static dev.lockstep.it.cluster.TestCluster.members;
import static dev.lockstep.it.cluster.TestCluster.write;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTimeoutPreemptively;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.service.ClusterService;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.it.Peer;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// A cluster that loses pools, etcd and the data of etcd.
@NeedsPeers
class ClusterFaultsIT {
    @TempDir
    Path directory;

    @Test
    void a_damaged_replica_is_rebuilt_and_a_pool_that_cannot_be_written_fails_a_create() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b")) {
            VolumeStatus created = cluster.on("a").create("vm1", SIZE, 2);
            cluster.stop("b");
            for (String slot : List.of("state.0", "state.1")) {
                Files.writeString(
                        cluster.pool("b").resolve("vm1@" + created.id()).resolve(slot), "damaged");
            }
            ClusterService _ = cluster.start("b");
            cluster.awaitAttention("a", "is damaged in both slots");
            cluster.join(cluster.configure("c", 0, "key", cluster.etcd.arbiterOptions()));
            TestCluster.setReplaceAfter(cluster.on("a"), Duration.ofSeconds(1));
            cluster.awaitStored("vm1", Set.of("a", "c"));
            await().atMost(Duration.ofMinutes(1))
                    .ignoreExceptions()
                    .until(() -> Files.createDirectory(cluster.pool("b").resolve("catalog.json.new")) != null);

            assertRejected(
                    "cannot create the volume 'vm2'", () -> cluster.on("a").create("vm2", SIZE, 3));

            assertRejected("there is no volume", () -> cluster.on("a").volume("vm2"));
            cluster.awaitStored("vm2", Set.of());
            cluster.awaitAttention("a", "host b: cannot write");
        }
    }

    @Test
    @NeedsRoot
    void a_volume_recovers_by_itself_when_its_full_pool_has_space_again() throws Exception {
        Path pool = Files.createDirectory(directory.resolve("pool-a"));
        Peer.run("mount", "-t", "tmpfs", "-o", "size=20m", "lockstep-test", pool.toString())
                .expectSuccess();
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a")) {
            VolumeStatus _ = cluster.on("a").create("vm1", SIZE, 1);
            try (RemoteDevice disk = cluster.open("a", "vm1")) {
                write(disk, 1);
                Path filler = pool.resolve("filler");
                assertRejected("No space left", () -> Files.write(filler, new byte[20 << 20]));
                assertRejected("No space left", () -> write(disk, 2));
                cluster.awaitAttention("a", "less than 5 % of its pool free");
                assertRejected(
                        "cannot create the volume 'vm2'", () -> cluster.on("a").create("vm2", SIZE, 1));

                Files.delete(filler);
                await().atMost(Duration.ofMinutes(2)).ignoreExceptions().untilAsserted(() -> write(disk, 2));
                assertWritten(disk, 1, 2);
            }
            cluster.awaitHealthy("a");
            assertEquals(Set.of(), cluster.stored("vm2"));
        } finally {
            Peer.run("umount", "--lazy", pool.toString()).expectSuccess();
        }
    }

    @Test
    @NeedsRoot
    void a_pool_that_an_error_has_made_read_only_is_reported_and_avoided() throws Exception {
        String pool = Files.createDirectory(directory.resolve("pool-a")).toString();
        String image = directory.resolve("pool.ext4").toString();
        Peer.run("mkfs.ext4", "-q", image, "64M").expectSuccess();
        Peer.run("mount", "-o", "loop,errors=remount-ro", image, pool).expectSuccess();
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b")) {
            cluster.awaitHealthy("a");
            Path device = Path.of(Files.getFileStore(Path.of(pool)).name()).getFileName();
            Files.writeString(Path.of("/sys/fs/ext4").resolve(device).resolve("trigger_fs_error"), "test");
            // The wording depends on whether the kernel also changes the mount.
            cluster.awaitAttention("b", "ead-only");
            assertEquals(Set.of("b"), members(cluster.on("b").create("vm1", SIZE, 1)));
        } finally {
            Peer.run("umount", "--lazy", pool).expectSuccess();
        }
    }

    @Test
    void a_missing_pool_is_reported_and_a_new_one_is_filled() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b")) {
            VolumeStatus _ = cluster.on("a").create("vm1", SIZE, 2);
            try (RemoteDevice disk = cluster.open("a", "vm1")) {
                write(disk, 1);
            }
            cluster.stop("b");
            Files.move(cluster.pool("b"), directory.resolve("broken"));
            Files.createDirectory(cluster.pool("b"));
            ClusterService _ = cluster.start("b");
            cluster.awaitAttention("a", "is missing");
            assertEquals(Set.of("a"), cluster.stored("vm1"));
            try (RemoteDevice disk = cluster.open("b", "vm1")) {
                write(disk, 2);
            }

            cluster.stop("b");
            cluster.join(cluster.config("b"));
            cluster.awaitHealthy("a");
            cluster.stop("a");
            try (RemoteDevice disk = cluster.open("b", "vm1")) {
                assertWritten(disk, 1, 2);
            }
        }
    }

    @Test
    void volumes_are_served_without_etcd_also_by_a_host_that_restarts() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b", "c")) {
            VolumeStatus created = cluster.on("a").create("vm1", SIZE, 2);
            String other = Stream.of("a", "b", "c")
                    .filter(host -> !members(created).contains(host))
                    .findFirst()
                    .orElseThrow();
            String secondary = members(created).stream()
                    .filter(host -> !host.equals(created.primary()))
                    .findFirst()
                    .orElseThrow();
            cluster.awaitHealthy(other);
            long revision = revision(cluster);
            await().during(Duration.ofMillis(2200))
                    .atMost(Duration.ofMinutes(1))
                    .pollInterval(Duration.ofMillis(700))
                    .untilAsserted(() -> assertEquals(revision, revision(cluster)));

            cluster.etcd.close();
            for (String host : List.of(other, secondary)) {
                cluster.stop(host);
                ClusterService _ = cluster.start(host);
            }
            try (RemoteDevice disk = cluster.open(other, "vm1")) {
                write(disk, 1);
                assertWritten(disk, 1);
            }
            cluster.awaitAttention(other, "etcd is unavailable");
            assertRejected("etcd is unavailable", () -> cluster.on(other).delete("vm1", false));

            cluster.etcd.restart();
            cluster.awaitHealthy(other);
        }
    }

    private static long revision(TestCluster cluster) throws IOException {
        return Json.parse(cluster.etcd.control("get x -w json"))
                .path("header")
                .path("revision")
                .asLong();
    }

    @Test
    void an_older_or_empty_etcd_deletes_nothing_and_is_recovered() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b")) {
            Path snapshot = directory.resolve("snapshot");
            // The snapshot has the first volume as an unfinished import, and lacks the second.
            VolumeStatus _ = cluster.on("a")
                    .create(
                            new VolumeCalls.Demand("vm1", 0, SIZE, 2),
                            null,
                            _ -> cluster.etcd.control("snapshot save " + snapshot));
            VolumeStatus _ = cluster.on("a").create("vm2", SIZE, 2);
            assertFalse(cluster.on("b").recover(false).restored());
            try (RemoteDevice disk = cluster.open("b", "vm2")) {
                write(disk, 1);
                cluster.etcd.restore(snapshot);
                cluster.awaitAttention("a", "run `lockstep cluster recover`");
                assertRejected("etcd has lost data", () -> cluster.on("a").create("vm3", SIZE, 2));
                write(disk, 2);
                assertEquals(
                        new ClusterCalls.Recovery(true, 2, 2), cluster.on("b").recover(false));
                VolumeStatus _ = cluster.on("a").create("vm3", SIZE, 2);
                cluster.on("b").delete("vm3", false);
                cluster.awaitHealthy("a");
            }

            // The pools save the catalog in the background, and the recovery finds only what they have saved.
            await().until(() ->
                    !Files.readString(cluster.pool("a").resolve("catalog.json")).contains("volumes/vm3"));
            cluster.crash("a", "b");
            String _ = cluster.etcd.control("del lockstep/ --prefix");
            ClusterService _ = cluster.start("a");
            assertRejected("no response from b", () -> cluster.on("a").recover(false));
            Path unmounted = Files.move(cluster.pool("b"), directory.resolve("unmounted"));
            ClusterService _ = cluster.start("b");
            assertRejected("no pool on", () -> cluster.on("a").recover(false));
            Files.move(unmounted, cluster.pool("b"));
            await().atMost(Duration.ofMinutes(1))
                    .ignoreExceptions()
                    .untilAsserted(() -> assertEquals(
                            new ClusterCalls.Recovery(true, 2, 2),
                            cluster.on("a").recover(false)));
            cluster.awaitHealthy("b");
            try (RemoteDevice disk = cluster.open("a", "vm2")) {
                assertWritten(disk, 1, 2);
            }
            assertEquals(Set.of("a", "b"), cluster.stored("vm1"));
        }
    }

    @Test
    void an_older_catalog_that_has_been_changed_deletes_nothing_and_is_merged() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a")) {
            // Without capacity, b receives no replica.
            cluster.join(cluster.configure("b", 1, "key", cluster.etcd.arbiterOptions()));
            Path snapshot = directory.resolve("snapshot");
            VolumeStatus _ = cluster.on("b")
                    .create(
                            new VolumeCalls.Demand("vm1", 0, SIZE, 1),
                            null,
                            _ -> cluster.etcd.control("snapshot save " + snapshot));
            try (RemoteDevice disk = cluster.open("a", "vm1")) {
                write(disk, 1);
            }
            cluster.stop("b");
            cluster.stop("a");
            cluster.etcd.restore(snapshot);
            Files.delete(cluster.pool("b").resolve("catalog.json"));
            // For b, the import was interrupted. Its changes take the version past that of a.
            ClusterService b = cluster.start("b");
            assertFalse(b.client().recover(true).restored());
            assertTrue(b.store().await(view -> !view.catalog().tombstones().isEmpty(), Duration.ofMinutes(1)));
            TestCluster.setReplaceAfter(b.client(), Duration.ofHours(1));

            ClusterService _ = cluster.start("a");

            cluster.awaitAttention("a", "run `lockstep cluster recover`");
            assertEquals(new ClusterCalls.Recovery(true, 2, 1), b.client().recover(false));
            cluster.awaitHealthy("b");
            try (RemoteDevice disk = cluster.open("b", "vm1")) {
                assertWritten(disk, 1);
            }
        }
    }

    @Test
    void a_pool_that_hangs_at_the_start_keeps_its_catalog_and_a_new_pool_receives_one() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a")) {
            VolumeStatus _ = cluster.on("a").create("vm1", SIZE, 1);
            try (RemoteDevice disk = cluster.open("a", "vm1")) {
                write(disk, 1);
            }
            cluster.stop("a");
            String _ = cluster.etcd.control("del lockstep/ --prefix");
            Path marker = cluster.pool("a").resolve("host");
            Path aside = Files.move(marker, directory.resolve("host"));
            Peer.run("mkfifo", marker.toString()).expectSuccess();
            try (RandomAccessFile pipe = new RandomAccessFile(marker.toFile(), "rw")) {
                ClusterService _ = assertTimeoutPreemptively(Duration.ofMinutes(1), () -> cluster.start("a"));
                cluster.awaitAttention("a", "does not respond");
                Files.move(aside, marker, StandardCopyOption.ATOMIC_MOVE);
                pipe.write("a".getBytes(StandardCharsets.UTF_8));
            }

            cluster.awaitAttention("a", "run `lockstep cluster recover`");
            assertEquals(new ClusterCalls.Recovery(true, 1, 1), cluster.on("a").recover(false));
            try (RemoteDevice disk = cluster.open("a", "vm1")) {
                assertWritten(disk, 1);
            }

            Path catalog = cluster.pool("a").resolve("catalog.json");
            Files.delete(catalog);
            await().atMost(Duration.ofMinutes(1)).until(() -> Files.exists(catalog));
        }
    }

    @Test
    void a_size_that_the_pool_rejects_is_withdrawn() throws Exception {
        try (TestCluster cluster = new TestCluster(directory)) {
            cluster.join(cluster.configure("a", Long.MAX_VALUE, "key", cluster.etcd.arbiterOptions()));
            VolumeStatus _ = cluster.on("a").create("vm1", SIZE, 1);
            try (RemoteDevice disk = cluster.open("a", "vm1")) {
                write(disk, 1);
                assertRejected(
                        "the volume keeps its size", () -> cluster.on("a").resize("vm1", Long.MAX_VALUE & -512));
                write(disk, 2);
                assertWritten(disk, 1, 2);
            }
            cluster.awaitHealthy("a");
            assertTrue(cluster.on("a").resize("vm1", 2 * SIZE).settled());
        }
    }

    @Test
    @NeedsRoot
    @SoakOnly
    void a_host_whose_pool_hangs_keeps_serving_and_its_replicas_are_rebuilt() throws Exception {
        String pool = Files.createDirectory(directory.resolve("pool-a")).toString();
        String image = directory.resolve("fs").toString();
        Peer.run("mkfs.ext4", "-q", image, "128M").expectSuccess();
        Peer.run("mount", "-o", "loop", image, pool).expectSuccess();
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b")) {
            List<String> volumes = List.of("vm1", "vm2", "vm3", "vm4");
            for (String volume : volumes) {
                VolumeStatus _ = cluster.on("a").create(volume, SIZE, 2);
            }
            cluster.join(cluster.configure("c", 0, "key", cluster.etcd.arbiterOptions()));
            Peer.run("fsfreeze", "-f", pool).expectSuccess();
            try {
                TestCluster.setReplaceAfter(cluster.on("b"), Duration.ofSeconds(1));
                cluster.awaitAttention("a", "does not respond");
                for (String volume : volumes) {
                    try (RemoteDevice disk = cluster.open("a", volume)) {
                        assertTimeoutPreemptively(Duration.ofMinutes(1), () -> write(disk, 1));
                    }
                    VolumeStatus _ = cluster.awaitVolume(
                            "a", volume, it -> it.settled() && members(it).equals(Set.of("b", "c")));
                }
            } finally {
                Peer.run("fsfreeze", "-u", pool).expectSuccess();
            }
            for (String volume : volumes) {
                cluster.awaitStored(volume, Set.of("b", "c"));
                try (RemoteDevice disk = cluster.open("a", volume)) {
                    assertWritten(disk, 1);
                }
            }
        } finally {
            Peer.run("umount", "--lazy", pool).expectSuccess();
        }
    }
}
