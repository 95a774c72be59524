package dev.lockstep.it.volume;

import static dev.lockstep.it.cluster.TestCluster.assertRejected;
import static dev.lockstep.it.cluster.TestSnapshots.MIB;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.it.cluster.TestCluster;
import dev.lockstep.it.cluster.TestSnapshots;
import dev.lockstep.nbd.client.RemoteDevice;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Volumes that are created from snapshots.
@NeedsPeers
class ClusterClonesIT {
    private static final long LARGE_BYTES = 16L << 30;

    @TempDir
    Path directory;

    private static Path replica(TestCluster cluster, String host, VolumeStatus volume) {
        return cluster.pool(host).resolve(volume.name() + "@" + volume.id());
    }

    @Test
    void a_clone_becomes_independent_of_its_snapshot() throws Exception {
        try (TestCluster cluster = new TestCluster(directory, "alpha", "bravo", "charlie")) {
            TestSnapshots alpha = TestSnapshots.on(cluster, "alpha");
            VolumeStatus _ = alpha.client().create("base", LARGE_BYTES, 2);
            alpha.fill("base", 1, 2, 3);
            var _ = alpha.create("base@gold");
            alpha.fill("base", 7, 7, 7);
            assertRejected(
                    "has no snapshot",
                    () -> alpha.client()
                            .call(VolumeCalls.CLONE, new VolumeCalls.CloneVolume("vm1", "base@no", null, null, null)));
            assertRejected(
                    "larger SIZE",
                    () -> alpha.client()
                            .call(
                                    VolumeCalls.CLONE,
                                    new VolumeCalls.CloneVolume("vm1", "base@gold", (long) MIB, null, null)));

            var _ = alpha.client()
                    .call(
                            VolumeCalls.CLONE,
                            new VolumeCalls.CloneVolume("vm1", "base@gold", LARGE_BYTES + MIB, 3L, null));
            TestSnapshots bravo = TestSnapshots.on(cluster, "bravo");
            bravo.fill("vm1", 4);
            bravo.assertFilled("vm1", 4, 2, 3, 0);

            VolumeStatus clone = cluster.awaitVolume("alpha", "vm1", VolumeStatus::settled);
            alpha.delete("base@gold");
            for (String host : List.of("alpha", "bravo", "charlie")) {
                assertFalse(Files.exists(replica(cluster, host, clone).resolve("clone.map")));
                try (FileChannel image =
                        FileChannel.open(replica(cluster, host, clone).resolve("disk.raw"))) {
                    ByteBuffer found = ByteBuffer.allocate(MIB);
                    assertEquals(MIB, image.read(found, 2L * MIB));
                    assertEquals(TestSnapshots.content(3), found.flip());
                }
            }
            long grown = LARGE_BYTES + 2L * MIB;
            assertEquals(grown, alpha.client().resize("vm1", grown).sizeBytes());
            try (RemoteDevice disk = bravo.open("vm1")) {
                disk.write(grown - MIB, TestSnapshots.content(9), Set.of());
                TestSnapshots.assertFilled(disk, 4, 2, 3, 0);
            }
        }
    }

    @Test
    void a_clone_waits_for_its_snapshot_through_crashes_and_a_lost_map() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "delta");
                ExecutorService background = Executors.newVirtualThreadPerTaskExecutor()) {
            TestSnapshots delta = TestSnapshots.on(cluster, "delta");
            VolumeStatus _ = delta.client().create("base", 4L * MIB, 1);
            delta.fill("base", 1, 2, 3, 4);
            var _ = delta.create("base@gold");
            for (String host : List.of("alpha", "bravo", "charlie")) {
                cluster.join(cluster.configure(host, 0, "key", cluster.etcd.arbiterOptions()));
            }
            cluster.stop("delta");

            TestSnapshots alpha = TestSnapshots.on(cluster, "alpha");
            var _ = alpha.client()
                    .call(VolumeCalls.CLONE, new VolumeCalls.CloneVolume("vm1", "base@gold", null, 3L, null));
            VolumeStatus clone = alpha.client().volume("vm1");
            alpha.fill("vm1", 5);
            var _ = alpha.create("vm1@early");
            cluster.awaitAttention("alpha", "of base@gold is copied");
            assertRejected("the clone vm1", () -> alpha.delete("base@gold"));
            assertRejected("still being copied", () -> alpha.client().resize("vm1", 8L * MIB));

            cluster.crash("alpha", "bravo", "charlie");
            Files.delete(replica(cluster, "charlie", clone).resolve("clone.map"));
            for (String host : List.of("alpha", "bravo", "charlie")) {
                var _ = cluster.start(host);
            }
            cluster.awaitAttention("bravo", "clone.map");
            Future<?> read = background.submit(() -> {
                try (RemoteDevice disk = cluster.open("bravo", "vm1")) {
                    TestSnapshots.assertFilled(disk, 5, 2, 3, 4);
                }
                return null;
            });
            var _ = cluster.start("delta");
            read.get();
            TestCluster.setReplaceAfter(cluster.on("alpha"), Duration.ofSeconds(5));

            VolumeStatus _ = cluster.awaitVolume("bravo", "vm1", VolumeStatus::settled);

            TestSnapshots bravo = TestSnapshots.on(cluster, "bravo");
            bravo.delete("base@gold");
            bravo.fill("vm1", 6, 6);
            bravo.assertFilled("vm1@early", 5, 2, 3, 4);
            assertEquals(
                    List.of(),
                    TestCluster.verify(bravo.client(), "vm1", 0, false).differing());
        }
    }
}
