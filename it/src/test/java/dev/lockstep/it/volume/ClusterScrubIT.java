package dev.lockstep.it.volume;

import static dev.lockstep.it.cluster.TestCluster.SIZE;
import static dev.lockstep.it.cluster.TestCluster.assertRejected;
import static dev.lockstep.it.cluster.TestCluster.assertWritten;
import static dev.lockstep.it.cluster.TestCluster.write;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.report.VolumeStatus.Health;
import dev.lockstep.cluster.service.ClusterService;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.colo.machine.State;
import dev.lockstep.it.Rot;
import dev.lockstep.it.cluster.TestCluster;
import dev.lockstep.it.cluster.TestSettings;
import dev.lockstep.nbd.client.RemoteDevice;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// A cluster that finds and repairs damaged replicas by itself.
@NeedsPeers
class ClusterScrubIT {
    private static final int BLOCK = 4096;

    @TempDir
    Path directory;

    private static Path file(TestCluster cluster, String host, VolumeStatus volume, String name) {
        return cluster.pool(host).resolve(volume.name() + "@" + volume.id()).resolve(name);
    }

    private static void rot(TestCluster cluster, String host, VolumeStatus volume, long block) throws IOException {
        Rot.keepingChecksum(file(cluster, host, volume, "disk.raw"), block * BLOCK + 100);
    }

    private static void assertStored(TestCluster cluster, String host, VolumeStatus volume, int... blocks)
            throws IOException {
        try (var image =
                new RandomAccessFile(file(cluster, host, volume, "disk.raw").toFile(), "r")) {
            for (int block : blocks) {
                image.seek((long) block * BLOCK + 100);
                assertEquals((byte) block, image.readByte(), host + ", block " + block);
            }
        }
    }

    private static void scrubEvery(TestCluster cluster, long seconds) throws Exception {
        TestSettings.scrubInterval(cluster.on("a"), seconds);
    }

    private static List<String> secondaries(VolumeStatus volume) {
        return TestCluster.members(volume).stream()
                .filter(host -> !host.equals(volume.primary()))
                .toList();
    }

    @Test
    void checksums_decide_before_a_vote_and_two_valid_copies_wait_for_the_operator() throws Exception {
        try (TestCluster cluster = new TestCluster(directory, "a", "b", "c")) {
            VolumeStatus three = cluster.on("a").create("three", SIZE, 3);
            VolumeStatus two = cluster.on("a").create("two", SIZE, 2);
            for (VolumeStatus volume : List.of(three, two)) {
                try (RemoteDevice disk = cluster.open("a", volume.name())) {
                    write(disk, 1);
                    write(disk, 2);
                }
                rot(cluster, Objects.requireNonNull(volume.primary()), volume, 1);
            }
            rot(cluster, secondaries(three).getFirst(), three, 1000);
            for (String host : secondaries(three)) {
                Rot.flip(file(cluster, host, three, "disk.raw"), 2 * BLOCK + 100);
            }
            Rot.flip(file(cluster, Objects.requireNonNull(two.primary()), two, "disk.raw"), 2 * BLOCK + 100);
            scrubEvery(cluster, 1);

            VolumeStatus repaired =
                    cluster.awaitVolume("b", "three", it -> it.scrub().ageSeconds() != null);
            assertEquals(Health.HEALTHY, repaired.health());
            for (String host : TestCluster.members(three)) {
                assertStored(cluster, host, three, 1, 2);
            }
            try (RemoteDevice disk = cluster.open("a", "three")) {
                assertWritten(disk, 1, 2);
            }
            assertEquals(List.of(), VerifyPass.run(cluster.on("a"), "three", false));

            VolumeStatus undecided =
                    cluster.awaitVolume("b", "two", it -> it.scrub().differingBytes() == BLOCK);
            assertEquals(Health.DEGRADED, undecided.health());
            cluster.awaitAttention("c", "lockstep volume verify two --repair --prefer HOST");
            assertFalse(undecided.settled());
            assertRejected(
                    "--prefer HOST",
                    () -> cluster.on("b").move("two", secondaries(two).getFirst(), null, null));
            String good = secondaries(two).getFirst();
            assertFalse(VerifyPass.run(cluster.on("a"), "two", true).getFirst().majority());
            assertStored(cluster, good, two, 1, 2);

            scrubEvery(cluster, 0);
            cluster.awaitVolume(
                    Objects.requireNonNull(two.primary()),
                    "two",
                    it -> it.scrub().obstacle() != null);
            assertRejected(
                    "choose one of",
                    () -> cluster.on("a").call(VolumeCalls.VERIFY, new VolumeCalls.Verify("two", 0, true, "nobody")));
            for (long at = 0; at < SIZE; ) {
                at = cluster.on("a")
                        .call(VolumeCalls.VERIFY, new VolumeCalls.Verify("two", at, true, good))
                        .endBytes();
            }
            VolumeStatus settled = cluster.awaitVolume("c", "two", it -> it.health() == Health.HEALTHY);
            assertEquals(List.of(), settled.notes());
            assertStored(cluster, Objects.requireNonNull(two.primary()), two, 1, 2);

            cluster.on("a").delete("two", false);
            cluster.on("a").delete("three", false);
            await().atMost(Duration.ofSeconds(90))
                    .until(() -> cluster.service("a").store().view().scrubs().isEmpty());
        }
    }

    @Test
    void volumes_without_checksums_get_them_where_their_replicas_agree() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b")) {
            scrubEvery(cluster, 0);
            VolumeStatus one = cluster.on("a").create("one", SIZE, 1);
            VolumeStatus two = cluster.on("a").create("two", SIZE, 2);
            for (String name : List.of("one", "two")) {
                try (RemoteDevice disk = cluster.open("a", name)) {
                    write(disk, 1);
                }
            }
            List<String> hosts = List.of("a", "b");
            for (String host : hosts) {
                cluster.stop(host);
                Files.deleteIfExists(file(cluster, host, one, "state.crc"));
                Files.delete(file(cluster, host, two, "state.crc"));
            }
            // The damage is outside the regions that the restart compares, and leaves no other trace.
            Path image = file(cluster, "b", two, "disk.raw");
            FileTime modified = Files.getLastModifiedTime(image);
            Rot.flip(image, SIZE - BLOCK);
            Files.setLastModifiedTime(image, modified);
            for (String host : hosts) {
                ClusterService _ = cluster.start(host);
            }

            cluster.awaitVolume("a", "one", it -> hasUnchecked(it, 0));
            Rot.flip(file(cluster, Objects.requireNonNull(one.primary()), one, "disk.raw"), BLOCK);
            assertTrue(VerifyPass.run(cluster.on("a"), "one", true).getFirst().lost());

            cluster.awaitVolume(
                    "a", "two", it -> hasUnchecked(it, BLOCK) && it.scrub().differingBytes() == BLOCK);
            var _ = cluster.on("a").call(VolumeCalls.VERIFY, new VolumeCalls.Verify("two", SIZE - BLOCK, true, "a"));
            cluster.awaitVolume("a", "two", it -> hasUnchecked(it, 0));

            String owner = Objects.requireNonNull(one.primary());
            cluster.stop(owner);
            Files.delete(file(cluster, owner, one, "state.0"));
            Files.delete(file(cluster, owner, one, "state.1"));
            ClusterService _ = cluster.start(owner);
            cluster.awaitAttention(owner, "copy %s out of the pool".formatted(file(cluster, owner, one, "disk.raw")));
        }
    }

    private static boolean hasUnchecked(VolumeStatus volume, long bytes) {
        return volume.integrity() != null && volume.integrity().uncheckedBytes() == bytes;
    }

    @Test
    void a_scrub_continues_after_a_failover_and_its_result_survives_a_restart() throws Exception {
        int size = 64 << 20;
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b", "c")) {
            VolumeStatus volume = cluster.on("a").create("vm1", size, 3);
            String first = Objects.requireNonNull(volume.primary());
            String other = secondaries(volume).getFirst();
            try (RemoteDevice disk = cluster.open(other, "vm1")) {
                ByteBuffer data = ByteBuffer.allocate(1 << 20).put(0, (byte) 1);
                for (int at = 0; at < size; at += data.capacity()) {
                    disk.write(at, data.clear(), Set.of());
                }
                disk.flush();
            }
            rot(cluster, other, volume, 0);
            TestSettings.scrubRate(cluster.on(other), 1 << 20);
            TestSettings.scrubInterval(cluster.on(other), 1);
            cluster.awaitVolume(other, "vm1", it -> it.scrub().progressBytes() > 0);
            // Only a scrub that is under way continues with this interval.
            TestSettings.scrubInterval(cluster.on(other), 86_400);
            cluster.stop(first);
            TestSettings.scrubRate(cluster.on(other), 1 << 30);

            VolumeStatus done =
                    cluster.awaitVolume(other, "vm1", it -> it.scrub().ageSeconds() != null);
            assertEquals(List.of(other), done.scrub().repairedHosts(), "the finding of the first primary");
            ClusterService _ = cluster.start(first);
            assertEquals(
                    BLOCK,
                    cluster.awaitVolume(first, "vm1", VolumeStatus::settled)
                            .scrub()
                            .repairedBytes());
        }
    }

    @Test
    void a_replica_that_cannot_start_is_rebuilt_in_place() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b", "c")) {
            List<String> damages = List.of("corrupt-state", "no-state", "dangling-image", "no-image");
            List<VolumeStatus> volumes = new ArrayList<>();
            for (String name : damages) {
                volumes.add(cluster.on("a").create(name, SIZE, 3));
                try (RemoteDevice disk = cluster.open("a", name)) {
                    write(disk, 1);
                }
            }
            TestCluster.setReplaceAfter(cluster.on("a"), Duration.ofSeconds(1));
            cluster.stop("c");
            for (String slot : List.of("state.0", "state.1")) {
                Files.writeString(file(cluster, "c", volumes.get(0), slot), "garbage");
                Files.delete(file(cluster, "c", volumes.get(1), slot));
            }
            Files.delete(file(cluster, "c", volumes.get(2), "disk.raw"));
            Files.createSymbolicLink(file(cluster, "c", volumes.get(2), "disk.raw"), directory.resolve("gone"));
            Files.delete(file(cluster, "c", volumes.get(3), "disk.raw"));
            for (String name : damages) {
                cluster.awaitVolume("a", name, it -> it.inSync() == 2);
            }

            ClusterService _ = cluster.start("c");
            for (VolumeStatus volume : volumes) {
                cluster.awaitVolume("a", volume.name(), VolumeStatus::settled);
                assertStored(cluster, "c", volume, 1);
            }
        }
    }

    @Test
    void a_volume_of_10_tib_is_created_grown_rebuilt_and_verified() throws Exception {
        long size = 10L << 40;
        int[] blocks =
                IntStream.range(0, 20).map(index -> index * 100_000_000 + 1).toArray();
        try (TestCluster cluster = TestCluster.withFastFailover(directory)) {
            for (String host : List.of("a", "b", "c")) {
                cluster.join(cluster.configure(host, 10 * size, "key", cluster.etcd.arbiterOptions()));
            }
            VolumeStatus volume = cluster.on("a").create("vm1", size, 3);
            try (RemoteDevice disk = cluster.open("a", "vm1")) {
                for (int block : blocks) {
                    write(disk, block);
                }
            }
            assertEquals(
                    size / 2 * 3, cluster.on("a").resize("vm1", size / 2 * 3).sizeBytes());
            cluster.awaitVolume("a", "vm1", VolumeStatus::settled);

            cluster.stop("c");
            Files.delete(file(cluster, "c", volume, "disk.raw"));
            cluster.awaitVolume("a", "vm1", it -> it.inSync() == 2);
            ClusterService _ = cluster.start("c");
            cluster.awaitVolume("a", "vm1", VolumeStatus::settled);
            assertStored(cluster, "c", volume, blocks);

            cluster.crash("b");
            cluster.awaitVolume("a", "vm1", it -> it.inSync() == 2);
            ClusterService restarted = cluster.start("b");
            // Until the primary has noticed the crash, it reports b as in sync.
            await().until(() -> restarted
                    .nodes()
                    .replica("vm1")
                    .filter(it -> it.status().state() == State.RUNNING)
                    .isPresent());
            cluster.awaitVolume("a", "vm1", VolumeStatus::settled);

            rot(cluster, "b", volume, (size + BLOCK) / BLOCK);
            int steps = 0;
            for (long at = 0; at < size / 2 * 3; steps++) {
                at = TestCluster.verify(cluster.on("a"), "vm1", at, true).endBytes();
            }
            assertTrue(steps <= 2 * blocks.length, steps + " steps");
            cluster.awaitVolume("a", "vm1", it -> it.scrub().repairedBytes() == BLOCK);
        }
    }
}
