package dev.lockstep.it.volume;

import static dev.lockstep.it.cluster.TestCluster.SIZE;
import static dev.lockstep.it.cluster.TestCluster.assertRejected;
import static dev.lockstep.it.cluster.TestCluster.assertWritten;
import static dev.lockstep.it.cluster.TestCluster.write;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.it.cluster.TestCluster;
import dev.lockstep.it.cluster.TestSettings;
import dev.lockstep.it.cluster.TestSnapshots;
import dev.lockstep.nbd.client.RemoteDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// The limits of a volume's clients, and the rebuild rate.
@NeedsPeers
class ClusterLimitsIT {
    private static final int MIB = 1 << 20;
    private static final int COPIED_MIB = 48;

    @TempDir
    Path directory;

    @Test
    void limits_hold_on_every_host_and_slow_only_what_they_name() throws Exception {
        try (TestCluster cluster = new TestCluster(directory, "a", "b", "c")) {
            String lost = Objects.requireNonNull(
                    cluster.on("a").create("vm1", COPIED_MIB * MIB, 3).primary());
            String host = lost.equals("a") ? "b" : "a";
            limitClients(cluster, host, lost);
            limitRebuilds(cluster, host, lost);

            cluster.on(host).delete("vm1", false);
            assertEquals(
                    Map.of(), cluster.service(host).store().view().catalog().entries("volume-settings/"));
        }
    }

    private static void limitClients(TestCluster cluster, String host, String primary) throws Exception {
        ClusterClient client = cluster.on(host);
        for (long iops : List.of(-1L, 9L, Long.MAX_VALUE)) {
            assertRejected(
                    "--iops", () -> client.call(VolumeCalls.SET, new VolumeCalls.Settings("vm1", 2L, iops, null)));
        }
        assertRejected("--bandwidth", () -> TestSettings.bandwidth(client, "vm1", 1000));
        assertEquals(3, client.volume("vm1").replicas());

        try (RemoteDevice disk = cluster.open(host, "vm1")) {
            write(disk, 1);
            VolumeStatus limited = TestSettings.iops(client, "vm1", 10);
            assertEquals(new VolumeStatus.Limits(10, 0), limited.limits());
            try (RemoteDevice local = cluster.open(primary, "vm1")) {
                assertSlow(() -> assertWritten(local, 1, 1, 1, 1, 1, 1, 1, 1));
            }
            cluster.stop(primary);
            write(disk, 2);
            assertSlow(() -> assertWritten(disk, 1, 2, 1, 2, 1, 2, 1, 2));

            limited = TestSettings.bandwidth(client, "vm1", MIB);
            assertEquals(new VolumeStatus.Limits(10, MIB), limited.limits());
            VolumeStatus _ = TestSettings.iops(client, "vm1", 0);
            assertSlow(() -> fill(disk, 2));
            // If discards counted as data, these would outlast the test.
            for (int count = 0; count < 50; count++) {
                disk.discard(0, disk.size());
            }

            limited = TestSettings.bandwidth(client, "vm1", 0);
            assertEquals(new VolumeStatus.Limits(0, 0), limited.limits());
            fill(disk, COPIED_MIB);
        }
    }

    /// A rebuild, a clone and the catch-up of a returning host each take most of a minute at the limit.
    private static void limitRebuilds(TestCluster cluster, String host, String returning) throws Exception {
        ClusterClient client = cluster.on(host);
        assertRejected("--rebuild-rate", () -> TestSettings.rebuildRate(client, 1000));
        TestSettings.rebuildRate(client, MIB);
        assertEquals(MIB, client.status().rebuildBytesPerSecond());
        VolumeStatus _ = client.create("vm2", COPIED_MIB * MIB + SIZE, 1);
        try (RemoteDevice disk = cluster.open(host, "vm2")) {
            fill(disk, COPIED_MIB);
        }
        var _ = TestSnapshots.on(cluster, host).create("vm2@full");
        VolumeStatus _ = TestCluster.setReplicas(client, "vm2", 2);
        VolumeStatus _ = cluster.awaitVolume(host, "vm2", it -> it.health() == VolumeStatus.Health.REBUILDING);

        var _ = client.call(VolumeCalls.CLONE, new VolumeCalls.CloneVolume("vm3", "vm2@full", null, 1L, null));
        var _ = cluster.start(returning);
        VolumeStatus _ = cluster.awaitVolume(host, "vm1", it -> it.health() == VolumeStatus.Health.REBUILDING);
        await().atMost(TestSnapshots.TIMEOUT)
                .during(Duration.ofSeconds(3))
                .untilAsserted(
                        () -> assertTrue(client.status().volumes().stream().noneMatch(VolumeStatus::settled)));

        TestSettings.rebuildRate(client, 0);
        for (String name : List.of("vm1", "vm2", "vm3")) {
            VolumeStatus _ = cluster.awaitVolume(host, name, VolumeStatus::settled);
        }
        VolumeStatus _ = TestSettings.iops(client, "vm1", 100);
    }

    private static void fill(BlockDevice disk, int mebibytes) throws IOException {
        byte[] data = new byte[MIB];
        Arrays.fill(data, (byte) 9);
        for (long index = 0; index < mebibytes; index++) {
            disk.write(index * MIB, ByteBuffer.wrap(data), Set.of());
        }
        disk.flush();
    }

    private interface Requests {
        void run() throws IOException;
    }

    private static void assertSlow(Requests requests) throws IOException {
        long begin = System.nanoTime();
        requests.run();
        Duration taken = Duration.ofNanos(System.nanoTime() - begin);
        assertTrue(taken.toMillis() >= 500, taken::toString);
    }
}
