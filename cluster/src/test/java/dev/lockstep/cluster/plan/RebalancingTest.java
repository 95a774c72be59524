package dev.lockstep.cluster.plan;

import static dev.lockstep.cluster.plan.PlannerSimulationTest.setMode;
import static dev.lockstep.cluster.plan.SimulatedCluster.VOLUME_BYTES;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.RebalanceSettings;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import org.junit.jupiter.api.Test;

/// Simulates rebalancing. [SimulatedCluster] checks at each step that no needed copy is given up.
class RebalancingTest {
    private static final String NEW = "h003";

    /// Returns a cluster whose volumes were created before the late hosts had started.
    private static SimulatedCluster grown(long seed, int hosts, int zones, int volumes, String... late) {
        SimulatedCluster cluster = new SimulatedCluster(seed, hosts, zones);
        List.of(late).forEach(cluster::stop);
        cluster.create("h000", volumes, 3);
        int _ = cluster.settle(20);
        List.of(late).forEach(cluster::start);
        cluster.rebalances = true;
        return cluster;
    }

    private static void assertComesToRest(SimulatedCluster cluster) {
        int _ = cluster.settle(600);
        cluster.assertConverged();
        assertFalse(wouldMove(cluster));
    }

    private static boolean wouldMove(SimulatedCluster cluster) {
        return !Rebalancing.plan(cluster.view(), cluster.pools(), _ -> true)
                .changes()
                .isEmpty();
    }

    private static long replicas(SimulatedCluster cluster, String host) {
        return new Placement(cluster.view()).provisionedBytes(host) / VOLUME_BYTES;
    }

    private static double fill(SimulatedCluster cluster, String host) {
        return Objects.requireNonNull(cluster.pools().get(host)).fill(0);
    }

    @Test
    void a_new_host_receives_its_share_with_the_fewest_moves() {
        SimulatedCluster cluster = grown(Seeds.get(), 4, 0, 12, NEW);
        assertComesToRest(cluster);
        cluster.hosts.forEach(host -> assertEquals(9, replicas(cluster, host)));
        assertEquals(9, cluster.rebalanceMoves);
    }

    @Test
    void replicas_leave_a_zone_that_they_shared_as_a_last_resort() {
        SimulatedCluster cluster = grown(Seeds.get(), 5, 3, 8, "h002");
        assertComesToRest(cluster);
        assertEquals(8, replicas(cluster, "h002"));
        Placement placement = new Placement(cluster.view());
        cluster.catalog
                .volumes()
                .values()
                .forEach(volume -> volume.hosts()
                        .forEach(
                                host -> assertEquals(0, placement.neighbours(host, volume.hosts()), volume::toString)));
    }

    @Test
    void a_filling_pool_gives_up_data_although_the_shares_are_equal() {
        SimulatedCluster cluster = grown(Seeds.get(), 6, 0, 24);
        cluster.hosts.forEach(host -> cluster.poolBytes.put(host, 14 * VOLUME_BYTES));
        assertFalse(wouldMove(cluster));
        cluster.catalog.volumes().values().stream()
                .filter(volume -> volume.hosts().contains(NEW))
                .forEach(volume -> cluster.dataBytes.put(volume.id(), VOLUME_BYTES));
        assertTrue(fill(cluster, NEW) > 0.8);

        assertComesToRest(cluster);

        assertTrue(fill(cluster, NEW) <= 0.8);
    }

    @Test
    void it_comes_to_rest_with_unequal_pools_zones_and_guests_and_stays_there_while_data_changes_a_little() {
        int moves = 0;
        for (int history = 0; history < Rounds.of(6); history++) {
            SimulatedCluster cluster = grown(Seeds.get() + history, 6, history % 4, 12, NEW, "h005");
            Random random = cluster.random;
            cluster.hosts.forEach(host -> cluster.poolBytes.put(host, random.nextLong(6, 20) * VOLUME_BYTES));
            for (VolumeRecord volume : cluster.catalog.volumes().values()) {
                cluster.dataBytes.put(volume.id(), random.nextLong(VOLUME_BYTES));
                if (random.nextInt(3) == 0) {
                    cluster.runGuest(volume, cluster.anyHost());
                }
            }
            assertComesToRest(cluster);
            cluster.writers.forEach((id, guest) -> assertTrue(
                    Objects.requireNonNull(cluster.volumes.get(id)).replicas.containsKey(guest)));
            moves += cluster.rebalanceMoves;

            // Each direction may cross a threshold once, but nothing moves back and forth.
            for (int swing = 0; swing < 8; swing++) {
                cluster.rebalanceMoves = 0;
                double factor = swing % 2 == 0 ? 1.02 : 1 / 1.02;
                cluster.dataBytes.replaceAll((_, bytes) -> (long) (bytes * factor));
                assertComesToRest(cluster);
                assertTrue(swing < 6 || cluster.rebalanceMoves == 0, "a replica moves back and forth");
            }
        }
        assertTrue(moves > 0);
    }

    @Test
    void it_does_not_undo_the_moves_of_an_operator() {
        SimulatedCluster cluster = grown(Seeds.get(), 4, 0, 2, NEW);
        VolumeRecord left = cluster.catalog.volumes().firstEntry().getValue();
        VolumeRecord placed = cluster.catalog.volumes().lastEntry().getValue();
        VolumeSettings settings = VolumeSettings.DEFAULT;
        for (String host : placed.hosts()) {
            settings = settings.withMove("gone", host);
        }
        CatalogEdit edit = settings.addTo(new CatalogEdit(), cluster.catalog, placed);
        cluster.catalog = cluster.catalog.with(edit);
        assertTrue(wouldMove(cluster));
        cluster.catalog =
                cluster.catalog.with(VolumeSettings.DEFAULT.withMove(NEW, null).addTo(edit, cluster.catalog, left));
        assertFalse(wouldMove(cluster));
    }

    @Test
    void nothing_begins_during_maintenance_an_outage_or_another_move_or_when_it_is_off() {
        SimulatedCluster cluster = grown(Seeds.get(), 5, 0, 6, NEW, "h004");
        Catalog before = cluster.catalog;
        assertTrue(wouldMove(cluster));
        assertEquals(
                Map.of(),
                Rebalancing.plan(cluster.view(), cluster.pools(), _ -> false).changes());
        assertEquals(
                Map.of(), Rebalancing.plan(cluster.view(), Map.of(), _ -> true).changes());

        cluster.stop("h004");
        assertFalse(wouldMove(cluster));
        cluster.start("h004");
        setMode(cluster, "h004", HostRecord.Mode.DRAINED);
        assertFalse(wouldMove(cluster));

        VolumeRecord volume = before.volumes().firstEntry().getValue();
        for (CatalogEdit edit : List.of(
                new CatalogEdit().put(RebalanceSettings.KEY, new RebalanceSettings(false, 1)),
                new CatalogEdit().put(new Placement(cluster.view()).move(volume, "h000", "h004")))) {
            cluster.catalog = before.with(edit);
            assertFalse(wouldMove(cluster));
        }

        cluster.catalog = before;
        setMode(cluster, "h004", HostRecord.Mode.EVACUATED);
        assertComesToRest(cluster);
        assertEquals(0, replicas(cluster, "h004"));
        assertEquals(4, replicas(cluster, NEW));
    }
}
