package dev.lockstep.it.cluster;

import static dev.lockstep.it.cluster.ProcessCluster.ETCD_PORT;
import static dev.lockstep.it.cluster.ProcessCluster.TIMEOUT;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.DiskModel;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Shipped;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Runs three hosts with the [Shipped] JVM options through a failover and a resync.
@NeedsPeers
class ShippedClusterIT {
    private static final List<String> HOSTS = List.of("alpha", "bravo", "charlie");
    private static final int SIZE = 4 << 20;
    private static final int BLOCK = 4096;

    private final Random random = new Random(Seeds.next("ShippedClusterIT"));
    private final byte[] content = new byte[SIZE];
    private final Path trace;

    @AutoClose
    private final ProcessCluster cluster;

    ShippedClusterIT(@TempDir Path directory) {
        cluster = new ProcessCluster(directory, Shipped.ENVIRONMENT);
        trace = directory.resolve("strace.log");
    }

    @Test
    void hosts_with_g1_and_aes_gcm_keep_unflushed_writes_through_a_failover() throws IOException {
        String init = "init --etcd-hosts %s:%d".formatted(cluster.address("alpha"), ETCD_PORT);
        String join = ProcessCluster.joinCommand(cluster.add("alpha", init));
        Peer.Result _ = cluster.add("bravo", join);
        Peer.Result _ = cluster.add("charlie", join);
        cluster.awaitHealthy("alpha", HOSTS.size());
        HOSTS.forEach(this::assertUsesG1);
        cluster.run("alpha", "volume create vm1 " + SIZE).expectSuccess();

        // The writer's service dies with the primary, so it cannot send the writes again.
        String victim = awaitSettled("alpha");
        List<String> survivors = new ArrayList<>(HOSTS);
        survivors.remove(victim);
        try (RemoteDevice disk = open(victim)) {
            overwrite(disk);
            cluster.killService(victim);
        }
        try (RemoteDevice disk = open(survivors.getFirst())) {
            assertArrayEquals(content, DiskModel.read(disk, 0, SIZE));
            overwrite(disk);
            disk.flush();
        }

        Process strace = traceWrites(survivors.getFirst());
        try {
            await().atMost(TIMEOUT).until(() -> Files.readString(trace).contains("attached"));
            cluster.start(victim);
            String _ = awaitSettled(victim);
            try (RemoteDevice disk = open(victim)) {
                assertArrayEquals(content, DiskModel.read(disk, 0, SIZE));
            }
        } finally {
            strace.destroy();
            Process _ = strace.onExit().join();
        }
        Shipped.assertAesGcm(Files.readString(trace).replace("\\x", ""));
        cluster.run(victim, "volume verify vm1").expectSuccess();
    }

    private void assertUsesG1(String host) {
        String command = "cat /proc/%d/task/*/comm".formatted(cluster.pid(host));
        String threads = Peer.run("sh", "-c", command).output();
        assertTrue(threads.contains("G1 "), threads);
    }

    /// Logs the start of everything that a host sends. Hosts publish the addresses on which they listen, so a [Link]
    /// cannot be put between them.
    private Process traceWrites(String host) {
        String command = "strace -f -xx -s 96 -e trace=write,writev,sendto,sendmsg -p " + cluster.pid(host);
        return Peer.start(trace, command.split(" ", -1));
    }

    /// Waits until all replicas are in sync, and returns the primary's host.
    private String awaitSettled(String host) {
        JsonNode status =
                cluster.awaitStatus(host, it -> it.at("/volumes/0/settled").asBoolean());
        return status.at("/volumes/0/primary").asString();
    }

    private RemoteDevice open(String host) throws IOException {
        NbdUri uri = NbdUri.parse("nbd+unix:///vm1?socket=" + cluster.file(host, "cluster.sock"));
        return RemoteDevice.open(RemoteOptions.of(uri).withDeadlines(TIMEOUT, TIMEOUT));
    }

    /// Writes each block on its own, so that the cipher runs often enough for C2 to compile it.
    private void overwrite(RemoteDevice disk) throws IOException {
        random.nextBytes(content);
        for (int offset = 0; offset < SIZE; offset += BLOCK) {
            disk.write(offset, ByteBuffer.wrap(content, offset, BLOCK), WriteFlag.NONE);
        }
    }
}
