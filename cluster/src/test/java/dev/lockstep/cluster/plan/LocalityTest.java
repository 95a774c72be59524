package dev.lockstep.cluster.plan;

import static dev.lockstep.cluster.plan.PlannerSimulationTest.breakLink;
import static dev.lockstep.cluster.plan.PlannerSimulationTest.setMode;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Presence;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import org.junit.jupiter.api.Test;

/// Simulates how the primary role and a replica follow a volume's writer.
class LocalityTest {
    /// Longer than the longest wait of a [WriterWatch].
    private static final int REST_ROUNDS = 140;

    private static SimulatedCluster settled(long seed, int hosts, int zones, int volumes) {
        SimulatedCluster cluster = new SimulatedCluster(seed, hosts, zones);
        cluster.create("h000", volumes, 3);
        int _ = cluster.settle(20);
        return cluster;
    }

    private static VolumeRecord first(SimulatedCluster cluster) {
        return cluster.catalog.volumes().firstEntry().getValue();
    }

    private static String primary(SimulatedCluster cluster, VolumeRecord volume) {
        return Objects.requireNonNull(cluster.nodes(volume).record).primary();
    }

    private static String stranger(SimulatedCluster cluster, VolumeRecord volume) {
        return cluster.hosts.stream()
                .filter(it -> !volume.involves(it))
                .findFirst()
                .orElseThrow();
    }

    private static void run(SimulatedCluster cluster, int rounds) {
        for (int round = 0; round < rounds; round++) {
            cluster.round();
        }
    }

    private static void assertComesToRest(SimulatedCluster cluster) {
        int _ = cluster.settle(100);
        run(cluster, 10);
        ClusterView before = cluster.view();
        run(cluster, REST_ROUNDS);
        assertEquals(before.catalog().volumes(), cluster.catalog.volumes());
        assertEquals(before.memberships(), cluster.view().memberships());
    }

    @Test
    void replicas_and_primaries_reach_their_guests_and_keep_their_zones_apart() {
        SimulatedCluster cluster = settled(Seeds.get(), 7, 3, 10);
        cluster.catalog.volumes().values().forEach(volume -> cluster.runGuest(volume, cluster.anyHost()));
        assertComesToRest(cluster);
        cluster.assertConverged();
        Placement placement = new Placement(cluster.view());
        for (VolumeRecord volume : cluster.catalog.volumes().values()) {
            assertEquals(cluster.writers.get(volume.id()), primary(cluster, volume));
            assertTrue(
                    volume.hosts().stream().allMatch(host -> placement.neighbours(host, volume.hosts()) == 0),
                    volume::toString);
        }
    }

    @Test
    void both_come_to_rest_beside_a_drain_and_broken_links() {
        for (int history = 0; history < Rounds.of(4); history++) {
            SimulatedCluster cluster = settled(Seeds.get() + history, 5, 0, 6);
            cluster.catalog.volumes().values().forEach(volume -> cluster.runGuest(volume, cluster.anyHost()));
            run(cluster, history % 3);
            setMode(cluster, cluster.anyHost(), HostRecord.Mode.DRAINED);
            for (int count = 0; count < history % 4; count++) {
                breakLink(cluster);
            }
            assertComesToRest(cluster);
        }
    }

    @Test
    void the_role_leaves_a_drained_writer_and_returns_after_a_resume_or_a_crash() {
        SimulatedCluster cluster = settled(Seeds.get(), 3, 0, 1);
        VolumeRecord volume = first(cluster);
        cluster.writers.put(volume.id(), "h001");
        setMode(cluster, "h001", HostRecord.Mode.DRAINED);
        assertComesToRest(cluster);
        assertNotEquals("h001", primary(cluster, volume));
        setMode(cluster, "h001", HostRecord.Mode.ACTIVE);
        assertComesToRest(cluster);
        assertEquals("h001", primary(cluster, volume));
        cluster.stop("h001");
        run(cluster, 2);
        assertNotEquals("h001", primary(cluster, volume));
        cluster.start("h001");
        assertComesToRest(cluster);
        assertEquals("h001", primary(cluster, volume));
    }

    @Test
    void writers_that_take_turns_move_the_role_only_a_few_times() {
        SimulatedCluster cluster = settled(Seeds.get(), 3, 0, 1);
        VolumeRecord volume = first(cluster);
        for (int turn = 0; turn < 100; turn++) {
            cluster.writers.put(volume.id(), cluster.hosts.get(turn % 2));
            run(cluster, 3);
        }
        int switchovers = cluster.nodes(volume).switchovers;
        assertTrue(switchovers > 0 && switchovers <= 5, () -> switchovers + " switchovers");
    }

    @Test
    void no_replica_returns_to_a_guest_after_an_explicit_move() {
        SimulatedCluster cluster = settled(Seeds.get(), 4, 0, 1);
        VolumeRecord volume = first(cluster);
        String host = stranger(cluster, volume);
        cluster.runGuest(volume, host);
        cluster.catalog = cluster.catalog.with(
                VolumeSettings.DEFAULT.withPlacedFor(host).addTo(new CatalogEdit(), cluster.catalog, volume));
        assertComesToRest(cluster);
        assertEquals(volume, first(cluster));
    }

    @Test
    void no_replica_moves_to_a_full_host_or_while_one_is_missing() {
        SimulatedCluster cluster = settled(Seeds.get(), 4, 0, 1);
        VolumeRecord volume = first(cluster);
        String host = stranger(cluster, volume);
        cluster.runGuest(volume, host);
        ClusterView view = cluster.view();
        assertFalse(Planner.attract(view, host, volume).changes().isEmpty());

        Map<String, Presence> full = new HashMap<>(view.online());
        full.put(host, new Presence(volume.sizeBytes() - 1, null, Set.of(), 0));
        Map<String, Presence> degraded = new HashMap<>(view.online());
        degraded.remove(volume.hosts().getLast());
        for (Map<String, Presence> online : List.of(full, degraded)) {
            ClusterView changed = new ClusterView(view.catalog(), online, view.memberships(), view.scrubs(), null);
            assertEquals(Map.of(), Planner.attract(changed, host, volume).changes());
        }
    }
}
