package dev.lockstep.it.volume;

import static dev.lockstep.it.cluster.TestCluster.SIZE;
import static dev.lockstep.it.cluster.TestCluster.assertRejected;
import static java.nio.charset.StandardCharsets.US_ASCII;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.cluster.importer.VolumeEncryption;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.volume.VhostSockets;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.it.VhostGuest;
import dev.lockstep.it.cluster.TestCluster;
import dev.lockstep.it.cluster.TestSnapshots;
import dev.lockstep.nbd.Address;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;

/// Tests a Linux guest on a cluster's volume that it reaches as a vhost-user-blk device.
@NeedsPeers
@Isolated("boots an emulated guest")
class ClusterVhostUserIT {
    private static final List<String> HOSTS = List.of("a", "b", "c");
    private static final String WRITE = "dd if=data of=/dev/vda bs=4k oflag=direct";
    private static final String COMPARE = "dd if=/dev/vda bs=4k count=4 iflag=direct | cmp - data";

    @TempDir
    Path directory;

    private static Path nbdSocket(TestCluster cluster, String host) {
        return ((Address.Unix) cluster.config(host).export()).path();
    }

    private static Path socket(TestCluster cluster, String host) {
        return VhostSockets.of(nbdSocket(cluster, host), "vm1");
    }

    /// While the device is open, the guest does not flush it.
    private static void writeNewData(VhostGuest guest) {
        guest.run("exec 7</dev/vda; dd if=/dev/urandom of=data bs=4k count=4 && " + WRITE);
    }

    private static void allowOnly(TestCluster cluster, String writer) throws Exception {
        String primary =
                cluster.awaitVolume(writer, "vm1", VolumeStatus::settled).primary();
        cluster.service(Objects.requireNonNull(primary))
                .nodes()
                .replica("vm1")
                .orElseThrow()
                .setWriters(Set.of(writer));
    }

    @Test
    void a_guest_continues_through_a_failover_a_resize_and_a_migration_until_it_is_fenced() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b", "c")) {
            String first = Objects.requireNonNull(
                    cluster.on("a").create("vm1", SIZE, 3).primary());
            String second = HOSTS.get((HOSTS.indexOf(first) + 1) % HOSTS.size());
            try (VhostGuest guest = new VhostGuest(socket(cluster, first), 1)) {
                assertEquals("vm1", guest.run("cat /sys/block/vda/serial; echo"));
                writeNewData(guest);

                // The guest loses its primary and its back end at once.
                cluster.crash(first);
                VolumeStatus _ = cluster.awaitVolume(second, "vm1", it -> it.primary() != null);
                var _ = cluster.start(first);
                guest.run(COMPARE);
                writeNewData(guest);
                VolumeStatus _ = cluster.awaitVolume(first, "vm1", VolumeStatus::settled);

                VolumeStatus _ = cluster.on(second).resize("vm1", 2 * SIZE);
                await().atMost(VhostGuest.TIMEOUT)
                        .until(() -> guest.run("cat /sys/block/vda/size").equals("32768"));
                guest.run("dd if=data of=/dev/vda bs=1M seek=15 oflag=direct");
                assertRejected(
                        "has clients on " + first, () -> cluster.on(second).delete("vm1", false));

                guest.migrateTo(socket(cluster, second));
                guest.run(COMPARE);
                writeNewData(guest);

                allowOnly(cluster, first);
                assertFalse(guest.succeeds(WRITE));
                guest.run(COMPARE);
            }
            cluster.on(first).delete("vm1", false);
            assertTrue(HOSTS.stream().noneMatch(host -> Files.exists(socket(cluster, host))));
            assertSharedLikeTheNbdSocket(nbdSocket(cluster, first));
        }
    }

    @Test
    void a_guest_sees_the_plain_text_and_the_size_of_an_encrypted_volume() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b")) {
            EncryptionKey key = new EncryptionKey("0123456789abcdef".repeat(4).getBytes(US_ASCII), "the test");
            var _ = new VolumeEncryption(cluster.on("a"), key)
                    .create(new VolumeCalls.Demand("vm1", 0, SIZE, 2), _ -> {});
            try (VhostGuest guest = new VhostGuest(socket(cluster, "b"), 1)) {
                assertEquals("16384", guest.run("cat /sys/block/vda/size"));
                guest.run("dd if=/dev/zero bs=1M count=1 | tr '\\0' S >data && " + WRITE);
                TestSnapshots.on(cluster, "a").assertFilled("vm1", 'S', 0);
                VolumeStatus _ = cluster.on("a").resize("vm1", 2 * SIZE);
                await().atMost(VhostGuest.TIMEOUT)
                        .until(() -> guest.run("cat /sys/block/vda/size").equals("32768"));
                guest.run("dd if=data of=/dev/vda bs=1M seek=15 oflag=direct");
            }
        }
    }

    private static void assertSharedLikeTheNbdSocket(Path nbdSocket) throws Exception {
        Path sockets = VhostSockets.directory(nbdSocket);
        assertEquals("rwx------", PosixFilePermissions.toString(Files.getPosixFilePermissions(sockets)));
        Files.setPosixFilePermissions(nbdSocket, PosixFilePermissions.fromString("rw-rw-r--"));
        VhostSockets.share(nbdSocket);
        assertEquals("rwxr-x---", PosixFilePermissions.toString(Files.getPosixFilePermissions(sockets)));
    }

    @Test
    void unflushed_writes_to_a_single_replica_survive_restarts_of_the_service() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b", "c")) {
            String host = Objects.requireNonNull(
                    cluster.on("a").create("vm1", SIZE, 1).primary());
            try (VhostGuest guest = new VhostGuest(socket(cluster, host), 1)) {
                writeNewData(guest);
                cluster.stop(host);
                var _ = cluster.start(host);
                guest.run(COMPARE);
                writeNewData(guest);
                cluster.crash(host);
                var _ = cluster.start(host);
                guest.run(COMPARE);

                VolumeStatus _ = cluster.awaitVolume(host, "vm1", VolumeStatus::settled);
                VolumeStatus _ = TestCluster.setReplicas(cluster.on(host), "vm1", 3);
                VolumeStatus _ = cluster.awaitVolume(host, "vm1", VolumeStatus::settled);
                writeNewData(guest);
                cluster.stop(host);
                var _ = cluster.start(host);
                guest.run(COMPARE);

                // The role returns to the guest's host, whose service then restarts before a failover.
                allowOnly(cluster, host);
                VolumeStatus _ = cluster.awaitVolume(host, "vm1", it -> it.settled() && host.equals(it.primary()));
                writeNewData(guest);
                cluster.crash(host);
                var _ = cluster.start(host);
                guest.run(COMPARE);
            }
        }
    }
}
