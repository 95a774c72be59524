package dev.lockstep.it.volume;

import static dev.lockstep.it.cluster.TestCluster.SIZE;
import static dev.lockstep.it.cluster.TestCluster.assertWritten;
import static dev.lockstep.it.cluster.TestCluster.write;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.service.ClusterService;
import dev.lockstep.it.cluster.TestCluster;
import dev.lockstep.nbd.client.RemoteDevice;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// A cluster whose images lose data.
@NeedsPeers
class ClusterDamageIT {
    private static final List<String> HOSTS = List.of("a", "b", "c");

    /// The number of a block in the second half of a volume.
    private static final int LATE = 1537;

    @TempDir
    Path directory;

    @Test
    void a_primary_that_a_crash_has_emptied_is_named_and_rebuilt_although_it_starts_first() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b", "c")) {
            VolumeStatus volume = cluster.on("a").create("vm1", SIZE, 3);
            String primary = Objects.requireNonNull(volume.primary());
            try (RemoteDevice disk = cluster.open(primary, "vm1")) {
                write(disk, LATE);
            }
            cluster.crash("a", "b", "c");
            truncate(image(cluster, primary, volume), 0);
            ClusterService _ = cluster.start(primary);
            cluster.awaitAttention(primary, "has been truncated from %d to 0 bytes".formatted(SIZE));
            for (String host : HOSTS) {
                if (!host.equals(primary)) {
                    ClusterService _ = cluster.start(host);
                }
            }
            assertRebuilt(cluster, volume);
            try (RemoteDevice disk = cluster.open(primary, "vm1")) {
                assertWritten(disk, LATE);
            }
        }
    }

    @Test
    void a_client_does_not_notice_a_truncation_unless_the_replica_is_the_only_one() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b", "c")) {
            VolumeStatus volume = cluster.on("a").create("vm1", SIZE, 3);
            String primary = Objects.requireNonNull(volume.primary());
            try (RemoteDevice disk = cluster.open(primary, "vm1")) {
                write(disk, LATE);
                truncate(image(cluster, primary, volume), SIZE / 2);
                assertWritten(disk, LATE);
                assertRebuilt(cluster, volume);
            }

            VolumeStatus lone = cluster.on("a").create("vm2", SIZE, 1);
            try (RemoteDevice disk = cluster.open("a", "vm2")) {
                write(disk, 1);
                write(disk, LATE);
                truncate(image(cluster, Objects.requireNonNull(lone.primary()), lone), SIZE / 2);
                assertThrows(IOException.class, () -> assertWritten(disk, LATE));
                cluster.awaitAttention("a", "has truncated the file");
                cluster.awaitVolume("a", "vm2", it -> it.health() == VolumeStatus.Health.UNAVAILABLE);
                assertWritten(disk, 1);
            }
            cluster.awaitAttention("a", "volume recover vm2");
            VolumeStatus _ = cluster.on("a").recover("vm2", Objects.requireNonNull(lone.primary()), true);
            cluster.awaitVolume("a", "vm2", VolumeStatus::settled);
            try (RemoteDevice disk = cluster.open("a", "vm2")) {
                assertWritten(disk, 1);
                write(disk, 2);
            }
        }
    }

    private static void assertRebuilt(TestCluster cluster, VolumeStatus volume) throws IOException {
        await().atMost(Duration.ofMinutes(1)).ignoreExceptions().untilAsserted(() -> {
            for (String host : HOSTS) {
                assertEquals((byte) LATE, Files.readAllBytes(image(cluster, host, volume))[LATE * 4096], host);
            }
        });
        cluster.awaitHealthy("a");
    }

    private static Path image(TestCluster cluster, String host, VolumeStatus volume) {
        return cluster.pool(host).resolve(volume.name() + "@" + volume.id()).resolve("disk.raw");
    }

    private static void truncate(Path image, long bytes) throws IOException {
        try (RandomAccessFile file = new RandomAccessFile(image.toFile(), "rw")) {
            file.setLength(bytes);
        }
    }
}
