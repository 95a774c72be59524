package dev.lockstep.it.cluster;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.DiskModel;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.it.Guide;
import dev.lockstep.it.Peer;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.stream.Collectors;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Two storage hosts and a witness, each with a real member of etcd, set up as in `docs/cluster.md`.
@NeedsPeers
class WitnessIT {
    private static final List<String> HOSTS = List.of("alpha", "bravo", "charlie");
    private static final int SIZE = 1 << 20;

    @AutoClose
    private final ProcessCluster cluster;

    WitnessIT(@TempDir Path directory) {
        cluster = new ProcessCluster(directory);
    }

    @Test
    void a_volume_has_two_replicas_and_survives_the_loss_of_each_host() throws IOException {
        Guide guide = Guide.read("cluster");
        String members = HOSTS.stream()
                .map(it -> cluster.address(it) + ":" + ProcessCluster.ETCD_PORT)
                .collect(Collectors.joining(","));
        String join = ProcessCluster.joinCommand(cluster.add("alpha", "init --etcd-hosts " + members));
        Peer.Result _ = cluster.add("bravo", join);
        Peer.Result _ = cluster.add("charlie", join + " " + guide.get("--witness"));
        assertTrue(Files.readAllLines(cluster.file("charlie", "cluster.host")).contains(guide.get("witness =")));
        cluster.awaitHealthy("alpha", HOSTS.size());
        Path file = cluster.file("charlie", "cluster.host");
        Files.writeString(file, Files.readString(file).replace("witness = true", "witness = yes"));
        cluster.setUp("charlie", join + " --witness --name charlie --address " + cluster.address("charlie"))
                .expectSuccess();
        cluster.run("charlie", "volume create vm1 " + SIZE).expectSuccess();
        String status = cluster.run("alpha", "cluster status").output();
        assertTrue(status.lines().anyMatch(it -> it.matches("charlie .*online, witness .*")), status);

        Random random = new Random(Seeds.get());
        byte[] content = new byte[SIZE];
        for (String lost : HOSTS) {
            cluster.killService(lost);
            cluster.killEtcd(lost);
            String survivor = lost.equals("alpha") ? "bravo" : "alpha";
            NbdUri uri = NbdUri.parse("nbd+unix:///vm1?socket=" + cluster.file(survivor, "cluster.sock"));
            try (RemoteDevice disk = RemoteDevice.open(
                    RemoteOptions.of(uri).withDeadlines(ProcessCluster.TIMEOUT, ProcessCluster.TIMEOUT))) {
                assertArrayEquals(content, DiskModel.read(disk, 0, SIZE));
                random.nextBytes(content);
                disk.write(0, ByteBuffer.wrap(content), WriteFlag.NONE);
                disk.flush();
            }
            cluster.start(lost);
            cluster.awaitHealthy(survivor, HOSTS.size());
            JsonNode settled = cluster.awaitStatus(
                    survivor, it -> it.at("/volumes/0/settled").asBoolean());
            assertEquals(
                    Set.of("alpha", "bravo"),
                    Set.copyOf(settled.at("/volumes/0/members").findValuesAsString("host")));
        }
    }
}
