package dev.lockstep.it.volume;

import static dev.lockstep.it.cluster.TestSnapshots.MIB;
import static dev.lockstep.it.cluster.TestSnapshots.TIMEOUT;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.ReplicaNode;
import dev.lockstep.it.cluster.TestCluster;
import dev.lockstep.it.cluster.TestSnapshots;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.client.RemoteDevice;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.function.Function;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Moves the files of a running replica to another drive of its host.
@NeedsPeers
class DriveMirrorIT {
    private static final int SIZE = 4 * MIB;
    private static final int BLOCK = 4096;

    private final Random random = new Random(Seeds.next("DriveMirrorIT"));

    @TempDir
    Path directory;

    /// Adds a drive to alpha, removes the first one, and returns the new directory of a volume.
    private Path beginMove(TestCluster cluster, VolumeStatus volume) throws Exception {
        Path drive = Files.createDirectory(directory.resolve("second"));
        var _ = cluster.on("alpha").addDrive("alpha", drive.toString(), "", true);
        var _ = cluster.on("alpha").removeDrive("alpha", DriveRecord.FIRST, false);
        return drive.resolve(volume.name() + "@" + volume.id());
    }

    private static Path oldDirectory(TestCluster cluster, VolumeStatus volume) {
        return cluster.pool("alpha").resolve(volume.name() + "@" + volume.id());
    }

    private void change(RemoteDevice disk, byte[] model) throws BlockException {
        int offset = random.nextInt(SIZE / BLOCK) * BLOCK;
        byte[] block = new byte[BLOCK];
        switch (random.nextInt(6)) {
            case 0 -> disk.zero(offset, BLOCK, WriteFlag.UNMAP);
            case 1 -> disk.write(offset, ByteBuffer.wrap(block), Set.of(WriteFlag.FUA));
            default -> {
                random.nextBytes(block);
                disk.write(offset, ByteBuffer.wrap(block), WriteFlag.NONE);
            }
        }
        System.arraycopy(block, 0, model, offset, BLOCK);
    }

    @ParameterizedTest
    @ValueSource(ints = {1, 2})
    void a_replica_moves_with_its_snapshots_and_stays_in_sync_while_a_client_writes(int replicas) throws Exception {
        String[] hosts = Arrays.copyOf(new String[] {"alpha", "bravo"}, replicas);
        try (TestCluster cluster = new TestCluster(directory, hosts)) {
            TestSnapshots alpha = TestSnapshots.on(cluster, "alpha");
            VolumeStatus volume = alpha.client().create("vm1", 16L << 30, replicas);
            alpha.fill("vm1", 1, 0, 3);
            var _ = alpha.create("vm1@old");
            alpha.fill("vm1", 4, 0, 5);
            var _ = alpha.create("vm1@new");
            byte[] model;
            Path moved;
            try (RemoteDevice disk = alpha.open("vm1")) {
                model = DiskModel.read(disk, 0, SIZE);
                moved = beginMove(cluster, volume);
                await().atMost(TIMEOUT).pollInterval(Duration.ofMillis(5)).until(() -> {
                    change(disk, model);
                    assertEquals(replicas, inSync(cluster));
                    return !Files.exists(oldDirectory(cluster, volume));
                });
            }
            VolumeStatus after = cluster.awaitVolume("alpha", "vm1", VolumeStatus::settled);
            alpha.awaitHolders("vm1", hosts);
            alpha.assertFilled("vm1@old", 1, 0, 3, 0);
            alpha.assertFilled("vm1@new", 4, 0, 5, 0);
            assertEquals(
                    List.of(),
                    TestCluster.verify(alpha.client(), "vm1", 0, false).differing(),
                    after::toString);
            try (FileChannel image = FileChannel.open(moved.resolve("disk.raw"))) {
                ByteBuffer found = ByteBuffer.allocate(SIZE);
                assertEquals(SIZE, image.read(found));
                assertArrayEquals(model, found.array());
            }
            assertFalse(Files.exists(moved.resolve("disk.raw.partial")));
        }
    }

    @Test
    void an_adopted_qcow2_image_moves_with_the_data_of_its_backing_file() throws Exception {
        Path base = Files.write(
                directory.resolve("base.raw"), TestSnapshots.content(5).array());
        try (TestCluster cluster = new TestCluster(directory, "alpha", "bravo")) {
            try (ReplicaNode secondary = pairNode("alpha", "bravo", base);
                    ReplicaNode primary = pairNode("bravo", "alpha", base)) {
                await().atMost(TIMEOUT)
                        .ignoreExceptions()
                        .until(() -> primary.failover(FailoverTo.LATEST, false) != null);
                await().atMost(TIMEOUT).until(() -> secondary.status().state() == State.RUNNING);
            }
            TestSnapshots alpha = TestSnapshots.on(cluster, "alpha");
            List<VolumeCalls.Disk> disks = List.of(
                    new VolumeCalls.Disk(
                            "alpha", directory.resolve("alpha.qcow2").toString(), null, null),
                    new VolumeCalls.Disk(
                            "bravo", directory.resolve("bravo.qcow2").toString(), null, null));
            var _ = alpha.client().call(VolumeCalls.ADOPT, new VolumeCalls.Adopt("vm1", disks));
            VolumeStatus volume = cluster.awaitVolume("alpha", "vm1", VolumeStatus::settled);
            var _ = alpha.create("vm1@old");
            byte[] model;
            Path moved;
            try (RemoteDevice disk = alpha.open("vm1")) {
                model = DiskModel.read(disk, 0, SIZE);
                moved = beginMove(cluster, volume);
                await().atMost(TIMEOUT).until(() -> {
                    change(disk, model);
                    assertEquals(2, inSync(cluster));
                    return !Files.exists(oldDirectory(cluster, volume));
                });
            }
            assertArrayEquals(model, Files.readAllBytes(moved.resolve("disk.raw")));
            alpha.awaitHolders("vm1", "alpha", "bravo");
            alpha.assertFilled("vm1@old", 5, 0);
            assertTrue(Files.exists(directory.resolve("alpha.qcow2")));
        }
    }

    private ReplicaNode pairNode(String name, String peer, Path base) throws Exception {
        Function<String, Address> socket = file -> new Address.Unix(directory.resolve("old-" + file));
        Path image = directory.resolve(name + ".qcow2");
        Host.run("qemu-img", "create", "-q", "-fqcow2", "-Fraw", "-b" + base, image.toString(), "" + SIZE);
        return ReplicaNode.start(NodeOptions.builder("old", Disks.lone(image, "qcow2"))
                .export(socket.apply(name + ".nbd"))
                .listen(socket.apply(name + ".link"))
                .monitor(socket.apply(name + ".qmp"))
                .peer(socket.apply(peer + ".link"), socket.apply(peer + ".qmp"))
                .heartbeatTimeout(Duration.ofSeconds(20))
                .build());
    }

    private static int inSync(TestCluster cluster) {
        var view = cluster.service("alpha").store().view();
        return view.membership(view.catalog().volumes().get("vm1"))
                .orElseThrow()
                .inSync()
                .size();
    }

    @Test
    void damage_is_still_detected_on_the_new_drive_and_keeps_the_old_copy() throws Exception {
        try (TestCluster cluster = new TestCluster(directory, "alpha")) {
            TestSnapshots alpha = TestSnapshots.on(cluster, "alpha");
            VolumeStatus volume = alpha.client().create("vm1", SIZE, 1);
            alpha.fill("vm1", 1, 2);
            Path old = oldDirectory(cluster, volume).resolve("disk.raw");
            try (FileChannel image = FileChannel.open(old, StandardOpenOption.WRITE)) {
                image.write(ByteBuffer.allocate(1), MIB);
            }
            Path moved = beginMove(cluster, volume);
            await().atMost(TIMEOUT)
                    .until(() -> alpha.client().volume("vm1").toString().contains("is kept, because"));
            assertEquals(-1, Files.mismatch(old, moved.resolve("disk.raw")));
            try (RemoteDevice disk = alpha.open("vm1")) {
                assertThrows(BlockException.class, () -> DiskModel.read(disk, MIB, BLOCK));
                disk.write(MIB, TestSnapshots.content(7), WriteFlag.NONE);
            }
            await().atMost(TIMEOUT).until(() -> !Files.exists(old));
            alpha.assertFilled("vm1", 1, 7);
        }
    }
}
