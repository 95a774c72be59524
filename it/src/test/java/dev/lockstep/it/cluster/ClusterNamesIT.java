package dev.lockstep.it.cluster;

import static dev.lockstep.it.cluster.TestCluster.SIZE;
import static dev.lockstep.it.cluster.TestCluster.members;
import static dev.lockstep.it.cluster.TestSnapshots.TIMEOUT;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.Repository;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.volume.VhostSockets;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.it.Tool;
import dev.lockstep.qmp.Json;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// The longest names of volumes, snapshots and hosts, in each part that stores or sends them.
@NeedsPeers
class ClusterNamesIT {
    private static final String VOLUME = "0" + "v".repeat(62);
    private static final String SNAPSHOT = VOLUME + "@" + "1".repeat(63);
    private static final String CLONE = "pvc-3f2a9c1e-7b4d-4e8a-9c0f-5d6e7f8a9b0c";

    /// Four of them as members exceed the usual slot of a state file.
    private static final List<String> HOSTS = Stream.of("1", "2", "3", "4")
            .map(it -> it + ("." + "h".repeat(59)).repeat(4) + ".example.com")
            .toList();

    @TempDir
    Path directory;

    private static String run(HostConfig host, String arguments) {
        return Tool.run("%s --monitor %s".formatted(arguments, host.control()).split(" "))
                .expectSuccess()
                .output();
    }

    @Test
    void a_volume_is_moved_failed_over_cloned_and_restored() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, HOSTS.toArray(String[]::new))) {
            VolumeStatus created = cluster.on(HOSTS.getFirst()).create(VOLUME, SIZE, 3);
            String spare = HOSTS.stream()
                    .filter(it -> !members(created).contains(it))
                    .findFirst()
                    .orElseThrow();
            TestSnapshots there = TestSnapshots.on(cluster, spare);
            there.fill(VOLUME, 1, 2);
            var _ = there.create(SNAPSHOT);
            there.fill(VOLUME, 3);

            VolumeStatus _ = there.client().move(VOLUME, Objects.requireNonNull(created.primary()), spare, null);
            VolumeStatus moved = cluster.awaitVolume(spare, VOLUME, VolumeStatus::settled);
            cluster.awaitStored(VOLUME, members(moved));
            String primary = Objects.requireNonNull(moved.primary());
            cluster.crash(primary);
            String survivor = created.primary();
            TestSnapshots.on(cluster, survivor).assertFilled(VOLUME, 3, 2);
            cluster.start(primary).awaitRegistered(TIMEOUT);
            cluster.awaitHealthy(survivor);

            TestSnapshots client = TestSnapshots.on(cluster, survivor);
            var _ = client.client()
                    .call(VolumeCalls.CLONE, new VolumeCalls.CloneVolume(CLONE, SNAPSHOT, null, null, null));
            client.assertFilled(CLONE, 1, 2);

            String repo = "--repo " + directory.resolve("backups");
            String _ = run(
                    cluster.config(survivor),
                    "backup schedule set %s --every 300d --keep-last 1 %s".formatted(VOLUME, repo));
            Location stored = Location.parse(directory + "/backups/volumes/" + VOLUME, null);
            await().atMost(TIMEOUT)
                    .until(() -> Repository.exists(stored)
                            && !Repository.readManifest(stored).backups().isEmpty());
            String _ =
                    run(cluster.config(survivor), "backup restore --volume 42 %s/volumes/%s".formatted(repo, VOLUME));
            client.assertFilled("42", 3, 2);
            Path nbdSocket = directory.resolve(TestCluster.fileName(spare) + ".nbd");
            assertTrue(Files.exists(VhostSockets.of(nbdSocket, "42")));

            JsonNode status = Json.parse(run(cluster.config(survivor), "volume status 42 --json"));
            assertEquals("42", status.path("name").stringValue(null));
            assertTrue(Set.copyOf(HOSTS).contains(status.path("primary").asString()));
        }
    }
}
