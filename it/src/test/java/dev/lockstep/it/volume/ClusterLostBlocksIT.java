package dev.lockstep.it.volume;

import static dev.lockstep.it.cluster.TestCluster.SIZE;
import static dev.lockstep.it.cluster.TestCluster.assertRejected;
import static dev.lockstep.it.cluster.TestCluster.assertWritten;
import static dev.lockstep.it.cluster.TestCluster.write;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.cluster.procedure.MediaVolumes;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.service.ClusterService;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import dev.lockstep.it.cluster.TestCluster;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.regex.Pattern;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Loses blocks on the last copy of a volume, and gets them back from each source that the status names.
@NeedsPeers
class ClusterLostBlocksIT {
    private static final int BLOCK = 4096;

    @TempDir
    Path directory;

    private static void rot(TestCluster cluster, String host, VolumeStatus volume, int... blocks) throws IOException {
        try (var image = new RandomAccessFile(
                cluster.pool(host)
                        .resolve(volume.name() + "@" + volume.id())
                        .resolve("disk.raw")
                        .toFile(),
                "rw")) {
            for (long block : blocks) {
                image.seek(block * BLOCK);
                image.writeBytes("rot");
            }
        }
    }

    private static void lockstep(TestCluster cluster, String command) {
        String _ = Tool.succeed((command + " --monitor " + cluster.config("a").control()).split(" ", -1));
    }

    /// Corrupts a block on every replica, and reads it.
    private static void lose(TestCluster cluster, int block) throws Exception {
        VolumeStatus volume = cluster.awaitVolume("a", "vm1", VolumeStatus::settled);
        for (String host : TestCluster.members(volume)) {
            rot(cluster, host, volume, block);
        }
        try (RemoteDevice disk = cluster.open("a", "vm1")) {
            assertThrows(BlockException.class, () -> assertWritten(disk, block));
        }
        cluster.awaitAttention("a", "4096 bytes at offset " + block * BLOCK);
    }

    @Test
    void lost_blocks_return_from_a_replaced_host_a_snapshot_and_an_image() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b", "c")) {
            VolumeStatus volume = cluster.on("a").create("vm1", SIZE, 2);
            try (RemoteDevice disk = cluster.open("a", "vm1")) {
                for (int block = 1; block <= 4; block++) {
                    write(disk, block);
                }
            }
            takeFromReplacedHost(cluster, volume);

            verifyDamagedCopy(cluster);

            lockstep(cluster, "snapshot create vm1@has");
            try (RemoteDevice disk = cluster.open("a", "vm1")) {
                disk.write(2 * BLOCK, ByteBuffer.allocate(BLOCK).put(0, (byte) 9), Set.of());
                write(disk, 5);
            }
            lockstep(cluster, "snapshot create vm1@shares");
            lose(cluster, 2);
            cluster.awaitAttention("a", "`lockstep volume restore-blocks vm1 --from vm1@has`");
            assertEquals(
                    VolumeStatus.Health.DEGRADED, cluster.on("a").volume("vm1").health());
            lockstep(cluster, "volume restore-blocks vm1 --from vm1@has");
            lockstep(cluster, "snapshot delete vm1@shares");
            lockstep(cluster, "snapshot delete vm1@has");

            lose(cluster, 3);
            moveWithLostBlock(cluster);
            byte[] backup = new byte[8 * BLOCK];
            Arrays.fill(backup, (byte) 3);
            lockstep(
                    cluster,
                    "volume restore-blocks vm1 --from " + Files.write(directory.resolve("backup.raw"), backup));
            lose(cluster, 4);
            lockstep(cluster, "volume restore-blocks vm1 --zero");

            try (RemoteDevice disk = cluster.open("a", "vm1")) {
                assertWritten(disk, 1, 2, 3, 5);
                ByteBuffer zeroed = ByteBuffer.allocate(BLOCK);
                disk.read(4 * BLOCK, zeroed);
                assertEquals(ByteBuffer.allocate(BLOCK), zeroed.clear());
            }
            cluster.awaitHealthy("a");
            restoreReadOnlyVolume(cluster);
            failDrive(cluster);
            takeFromFailedReplica(cluster);
            takeFromScheduledBackup(cluster);
        }
    }

    @Test
    void a_restore_rewrites_damaged_blocks_although_no_client_has_changed_them() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b", "c")) {
            VolumeStatus volume = cluster.on("a").create("vm1", SIZE, 2);
            try (RemoteDevice disk = cluster.open("a", "vm1")) {
                for (int block : List.of(1, 70, 200)) {
                    write(disk, block);
                }
            }
            Path backups = Files.createDirectory(directory.resolve("backups"));
            lockstep(cluster, "backup schedule set vm1 --every 1d --keep-daily 2 --repo " + backups);
            lockstep(cluster, "backup schedule run vm1");
            lose(cluster, 1);
            // The backup has a hole at block 140.
            for (String host : TestCluster.members(volume)) {
                rot(cluster, host, volume, 70, 140);
            }
            rot(cluster, secondary(volume), volume, 200);

            lockstep(cluster, "backup restore --volume vm1 --force --repo " + backups);
            lockstep(cluster, "volume verify vm1 --repair");
            try (RemoteDevice disk = cluster.open("a", "vm1")) {
                assertWritten(disk, 1, 70, 200);
                ByteBuffer hole = ByteBuffer.allocate(BLOCK);
                disk.read(140 * BLOCK, hole);
                assertEquals(ByteBuffer.allocate(BLOCK), hole.clear());
            }
            cluster.awaitVolume("a", "vm1", it -> it.health() == VolumeStatus.Health.HEALTHY);
        }
    }

    private void restoreReadOnlyVolume(TestCluster cluster) throws Exception {
        String sha256 = MediaVolumes.digest(new MemoryDevice(BLOCK));
        VolumeStatus volume = cluster.on("a")
                .create(new VolumeCalls.Demand("cd.iso", BLOCK, BLOCK, 1), sha256, export -> {
                    try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(export))) {
                        disk.write(0, ByteBuffer.allocate(BLOCK), Set.of());
                        disk.flush();
                    }
                });
        rot(cluster, Objects.requireNonNull(volume.primary()), volume, 0);
        try (RemoteDevice disk = cluster.open("a", "cd.iso")) {
            assertThrows(BlockException.class, () -> MediaVolumes.digest(disk));
            cluster.awaitAttention("a", "4096 bytes at offset 0");
            lockstep(
                    cluster,
                    "volume restore-blocks cd.iso --from " + Files.write(directory.resolve("cd.iso"), new byte[BLOCK]));
            assertEquals(sha256, MediaVolumes.digest(disk));
        }
        cluster.on("a").delete("cd.iso", false);
    }

    /// Runs the commands as the status prints them.
    private void takeFromScheduledBackup(TestCluster cluster) throws Exception {
        lockstep(
                cluster,
                "backup schedule set vm1 --every 1d --keep-daily 2 --repo "
                        + Files.createDirectory(directory.resolve("backups")));
        lockstep(cluster, "backup schedule run vm1");
        lose(cluster, 5);
        List<String> commands = Pattern.compile("`lockstep ([^`]* )IMAGE`")
                .matcher(cluster.on("a").volume("vm1").notes().toString())
                .results()
                .map(it -> it.group(1) + directory.resolve("restored.raw"))
                .toList();
        String _ = Tool.succeed(commands.get(0).split(" ", -1));
        lockstep(cluster, commands.get(1) + " -f raw");
        try (RemoteDevice disk = cluster.open("a", "vm1")) {
            assertWritten(disk, 5);
        }
    }

    private static void verifyDamagedCopy(TestCluster cluster) throws Exception {
        VolumeStatus volume = cluster.on("a").volume("vm1");
        rot(cluster, secondary(volume), volume, 1);
        Peer.Result found = Tool.run(
                "volume",
                "verify",
                "vm1",
                "--monitor",
                String.valueOf(cluster.config("a").control()));
        assertTrue(found.errors().contains("are being rewritten"), found::toString);
        lockstep(cluster, "volume verify vm1 --repair");
    }

    private static void takeFromReplacedHost(TestCluster cluster, VolumeStatus volume) throws Exception {
        String left = Objects.requireNonNull(volume.primary());
        String away = secondary(volume);
        cluster.stop(away);
        rot(cluster, left, volume, 1);
        TestCluster.setReplaceAfter(cluster.on(left), Duration.ofSeconds(1));
        cluster.awaitAttention(left, "bring back " + away);
        cluster.awaitVolume(left, "vm1", it -> it.inSync() == 2);
        TestCluster.setReplaceAfter(cluster.on(left), Duration.ofMinutes(10));
        assertRejected("last good copy", () -> cluster.on(left).remove(away, true));

        ClusterService _ = cluster.start(away);
        cluster.awaitStored("vm1", TestCluster.members(cluster.awaitVolume(left, "vm1", VolumeStatus::settled)));
        cluster.awaitHealthy(left);
    }

    private static void moveWithLostBlock(TestCluster cluster) throws Exception {
        String from = Objects.requireNonNull(cluster.on("a").volume("vm1").primary());
        VolumeStatus _ = cluster.on("a").move("vm1", from, null, null);
        cluster.awaitStored("vm1", TestCluster.members(cluster.awaitVolume("a", "vm1", VolumeStatus::settled)));
    }

    /// Without a spare host, a replica whose state is corrupt would be deleted and rebuilt in place.
    private static void takeFromFailedReplica(TestCluster cluster) throws Exception {
        VolumeStatus volume = cluster.on("a").volume("vm1");
        String left = Objects.requireNonNull(volume.primary());
        String failed = secondary(volume);
        for (String host : List.of("a", "b", "c")) {
            if (!TestCluster.members(volume).contains(host)) {
                cluster.on(left).drain(host, false, true);
            }
        }
        cluster.stop(failed);
        Path home = cluster.pool(failed).resolve("vm1@" + volume.id());
        Files.writeString(home.resolve("state.0"), "garbage");
        Files.writeString(home.resolve("state.1"), "garbage");
        rot(cluster, left, volume, 5);
        TestCluster.setReplaceAfter(cluster.on(left), Duration.ofSeconds(1));
        ClusterService _ = cluster.start(failed);

        cluster.awaitAttention(left, home.resolve("disk.raw") + " is kept");
        lockstep(cluster, "volume restore-blocks vm1 --from " + home.resolve("disk.raw"));
        cluster.awaitVolume(left, "vm1", VolumeStatus::settled);
        try (RemoteDevice disk = cluster.open(left, "vm1")) {
            assertWritten(disk, 5);
        }
    }

    private static String secondary(VolumeStatus volume) {
        return TestCluster.members(volume).stream()
                .filter(it -> !it.equals(volume.primary()))
                .findFirst()
                .orElseThrow();
    }

    private static void failDrive(TestCluster cluster) throws Exception {
        VolumeStatus volume = cluster.on("a").volume("vm1");
        String host = Objects.requireNonNull(volume.primary());
        try (RemoteDevice disk = cluster.open(host, "vm1")) {
            rot(cluster, host, volume, IntStream.rangeClosed(0, 100).toArray());
            disk.read(0, ByteBuffer.allocate(100 * BLOCK));
            assertWritten(disk, 1, 2, 3, 5);
        }
        cluster.awaitAttention("a", "the drive of host %s keeps failing".formatted(host));
        // No client has read the last of the damaged blocks.
        Path image = cluster.pool(host).resolve("vm1@" + volume.id()).resolve("disk.raw");
        await().atMost(Duration.ofSeconds(90)).untilAsserted(() -> {
            try (var file = new RandomAccessFile(image.toFile(), "r")) {
                file.seek(100 * BLOCK);
                assertEquals(0, file.readInt());
            }
        });
        lockstep(cluster, "cluster resume " + host);
        cluster.awaitHealthy("a");
    }
}
