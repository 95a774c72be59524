package dev.lockstep.it.volume;

import static dev.lockstep.it.cluster.TestCluster.SIZE;
import static dev.lockstep.it.cluster.TestCluster.members;
import static dev.lockstep.it.cluster.TestSnapshots.MIB;
import static dev.lockstep.it.cluster.TestSnapshots.TIMEOUT;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import dev.lockstep.it.cluster.TestCluster;
import dev.lockstep.it.cluster.TestSettings;
import dev.lockstep.it.cluster.TestSnapshots;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Rebalancing among hosts whose pools are file systems of their own.
@NeedsRoot
class ClusterRebalanceIT {
    private static final List<String> VOLUMES = List.of("vm1", "vm2", "vm3");

    @TempDir
    Path directory;

    @AfterEach
    void unmount() {
        List.of("a", "b", "c").forEach(host -> Peer.run("umount", "--lazy", directory + "/pool-" + host));
    }

    private static void join(TestCluster cluster, String host) throws Exception {
        String pool = Files.createDirectory(cluster.pool(host)).toString();
        Peer.run("mount", "-t", "tmpfs", "-o", "size=128m", "lockstep-test", pool)
                .expectSuccess();
        cluster.join(cluster.configure(host, 0, "key", cluster.etcd.arbiterOptions()));
    }

    private static String run(TestCluster cluster, String arguments) {
        String line = "cluster %s --monitor %s"
                .formatted(arguments, cluster.config("a").control());
        return Tool.run(line.split(" ")).expectSuccess().output();
    }

    /// Waits until the hosts have these numbers of replicas. Nothing may need attention meanwhile.
    private static void awaitReplicas(TestCluster cluster, Integer... counts) {
        await().atMost(TIMEOUT).until(() -> {
            ClusterStatus status = cluster.on("a").status();
            assertEquals(List.of(), status.attention());
            return status.problems().isEmpty()
                    && status.hosts().stream()
                            .map(ClusterStatus.HostStatus::replicas)
                            .toList()
                            .equals(List.of(counts));
        });
    }

    @Test
    void a_new_host_is_filled_and_a_filling_pool_is_relieved() throws Exception {
        try (TestCluster cluster = new TestCluster(directory)) {
            join(cluster, "a");
            join(cluster, "b");
            TestSnapshots a = TestSnapshots.on(cluster, "a");
            for (String volume : VOLUMES) {
                VolumeStatus _ = a.client().create(volume, SIZE, 2);
                a.fill(volume, 1, 2, 3, 4);
                var _ = a.create(volume + "@old");
                a.fill(volume, 5);
            }
            String _ = run(cluster, "set --rebalance off --rebalance-after 1 --rebuild-rate 1M");
            join(cluster, "c");
            cluster.awaitHealthy("a");
            assertTrue(a.client().status().problems().getFirst().message().contains("switched off"));

            TestSettings.rebalance(a.client(), true);
            await().atMost(TIMEOUT)
                    .until(() -> a.client().status().hosts().getLast().replicas() > 0);
            String status = run(cluster, "status --wait");
            assertTrue(status.contains("Nothing needs attention"), status);
            assertTrue(status.contains("to c, because"), status);
            TestSettings.rebuildRate(a.client(), 0);
            awaitReplicas(cluster, 2, 2, 2);

            // Another program fills the pool of b. The replica that an operator has put there stays.
            String kept = VOLUMES.stream()
                    .filter(it -> !members(cluster.awaitVolume("a", it, VolumeStatus::settled))
                            .contains("b"))
                    .findFirst()
                    .orElseThrow();
            VolumeStatus _ = a.client().move(kept, "c", "b", null);
            cluster.awaitStored(kept, Set.of("a", "b"));
            Files.write(cluster.pool("b").resolve("other"), new byte[100 * MIB]);
            await().atMost(TIMEOUT)
                    .until(() -> a.client().status().hosts().get(1).replicas() == 1);

            assertEquals(Set.of("a", "b"), members(a.client().volume(kept)));
            for (String volume : VOLUMES) {
                VolumeStatus settled = cluster.awaitVolume("a", volume, VolumeStatus::settled);
                a.awaitHolders(volume, members(settled).stream().sorted().toArray(String[]::new));
                a.assertFilled(volume, 5, 2, 3, 4);
                a.assertFilled(volume + "@old", 1, 2, 3, 4);
            }
        }
    }
}
