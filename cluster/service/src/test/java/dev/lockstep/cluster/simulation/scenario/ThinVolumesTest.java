package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.DrivesTest.add;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.assertHealthy;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.awaitRemoval;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.first;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.removeFirst;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertRejected;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.simulation.SimulatedPool;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.cluster.volume.VolumeCalls.Demand;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// A volume of 40 MiB with 1 MiB of data, on alpha and bravo. Each drive has about 30 of its 64 MiB free.
@Slow
class ThinVolumesTest {
    private static final long MIB = 1 << 20;
    private static final long SIZE = 40 * MIB;
    private static final long OTHER_BYTES = 34 * MIB;

    private static void run(VolumeSite.Scenario scenario) throws IOException {
        VolumeSite.run(2, cluster -> {
            var _ = cluster.create(2);
            var _ = cluster.on("alpha").resize(VOLUME, SIZE);
            cluster.join("charlie");
            cluster.site().hosts().forEach(it -> it.occupy(OTHER_BYTES));
            Time.sleep(Duration.ofSeconds(3));
            scenario.run(cluster);
        });
    }

    @ParameterizedTest
    @ValueSource(strings = {"rebuild", "move", "drain", "further replica", "rebalancing", "drive removal"})
    void a_replica_goes_to_a_host_that_has_room_for_its_data(String cause) throws IOException {
        run(cluster -> {
            ClusterClient client = cluster.on("alpha");
            switch (cause) {
                case "rebuild" -> {
                    cluster.setReplaceAfter(15);
                    cluster.kill("bravo");
                }
                case "move" -> client.move(VOLUME, "bravo", "charlie", null);
                case "drain" -> client.drain("bravo", true, false);
                case "further replica" ->
                    client.call(VolumeCalls.SET, new VolumeCalls.Settings(VOLUME, 3L, null, null));
                case "rebalancing" -> {
                    cluster.site().host("bravo").occupy(52 * MIB);
                    var _ = client.call(ClusterCalls.SET, new ClusterCalls.Settings(null, null, null, null, true, 5L));
                }
                default -> {
                    add(cluster, "bravo").setOtherBytes(56 * MIB);
                    removeFirst(cluster, "bravo");
                    awaitRemoval(cluster, "bravo");
                }
            }
            var _ = cluster.awaitVolume(
                    "alpha", it -> it.settled() && VolumeSite.members(it).contains("charlie"));
            assertHealthy(cluster, 1);
        });
    }

    @Test
    void a_class_needs_room_only_for_the_data() throws IOException {
        run(cluster -> {
            ClusterClient client = cluster.on("alpha");
            for (String host : List.of("alpha", "bravo")) {
                SimulatedPool drive = cluster.site().host(host).plugDrive();
                drive.setOtherBytes(OTHER_BYTES);
                var _ = client.addDrive(host, drive.path().toString(), "ssd", false);
            }
            var _ = client.call(VolumeCalls.SET, new VolumeCalls.Settings(VOLUME, null, null, null, "ssd"));
            assertHealthy(cluster, 1);
            DrivesTest.awaitVolumes(first(cluster, "alpha"));
        });
    }

    @Test
    void imports_and_clones_count_their_data_and_empty_volumes_their_size() throws IOException {
        run(cluster -> {
            ClusterClient client = cluster.on("alpha");
            for (long data : List.of(0L, MIB)) {
                Demand demand = new Demand("import" + data, data, SIZE, 3);
                assertEquals(
                        Map.of(demand.name(), 3),
                        client.planSpace(List.of(demand), true).replicas());
                assertEquals(3, client.create(demand, null, _ -> {}).inSync());
            }
            var _ = client.call(SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of("vm1@s"), false, false, false));
            var _ = client.call(VolumeCalls.CLONE, new VolumeCalls.CloneVolume("copy", "vm1@s", null, null, null));
            assertRejected("with room for 40 MiB", () -> client.create("empty", SIZE, 2));
            assertRejected("MiB free in its pool", () -> client.resize(VOLUME, 2 * SIZE));
            assertRejected(
                    "with room for 30 MiB", () -> client.create(new Demand("big", 30 * MIB, SIZE, 2), null, _ -> {}));
        });
    }

    @Test
    void the_plan_of_a_restore_uses_a_host_that_has_the_largest_thin_volumes() throws IOException {
        VolumeSite.run(3, cluster -> {
            // The data takes 80 % of the room. By their sizes alone, all small volumes would go to the same two hosts.
            List<Demand> demands = new ArrayList<>(
                    List.of(new Demand("a", 6 * MIB, 400 * MIB, 2), new Demand("b", 6 * MIB, 400 * MIB, 2)));
            for (int index = 0; index < 11; index++) {
                demands.add(new Demand("small" + index, 5 * MIB, 5 * MIB, 2));
            }
            assertEquals(
                    Set.of(2),
                    Set.copyOf(cluster.on("alpha")
                            .planSpace(demands, true)
                            .replicas()
                            .values()));
        });
    }

    @Test
    void a_refusal_has_the_figures_and_the_remedy() throws IOException {
        run(cluster -> {
            cluster.site().host("charlie").occupy(56 * MIB);
            add(cluster, "bravo").setOtherBytes(56 * MIB);
            Time.sleep(Duration.ofSeconds(3));
            String figures = "it needs 1 MiB of space on charlie, whose pool has room for 0 B";
            assertRejected(
                    figures + "; add a host or space", () -> cluster.on("alpha").move(VOLUME, "bravo", null, null));
            removeFirst(cluster, "bravo");
            cluster.awaitAttention("alpha", figures);
            assertTrue(
                    cluster.on("alpha").volume(VOLUME).notes().toString().contains("of space on bravo, whose drive"));
            cluster.kill("bravo");
            cluster.awaitAttention("alpha", figures + "; add a host or space");
        });
    }
}
