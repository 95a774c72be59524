package dev.lockstep.cluster.plan;

import static dev.lockstep.cluster.plan.Layout.VOLUME_BYTES;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.DriveReport;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.RebalanceSettings;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import java.util.Set;
import org.junit.jupiter.api.Test;

class RebalancingTest {
    private static final String NEW = "h003";

    private static boolean wouldMove(Layout cluster) {
        return !Rebalancing.plan(cluster.view(), cluster.pools(), SpaceGauge.NONE, _ -> true, Set.of())
                .changes()
                .isEmpty();
    }

    private static long replicas(Layout cluster, String host) {
        return new Placement(cluster.view()).provisionedBytes(host) / VOLUME_BYTES;
    }

    private static double fill(Layout cluster, String host) {
        PoolUsage pool = Objects.requireNonNull(cluster.pools().get(host));
        return 1 - (double) pool.freeBytes() / pool.totalBytes();
    }

    @Test
    void a_new_host_receives_its_share_with_the_fewest_moves() {
        Layout cluster = new Layout(4, 0, 12, NEW);
        assertEquals(9, cluster.settle(true));
        cluster.hosts.forEach(host -> assertEquals(9, replicas(cluster, host)));
    }

    @Test
    void replicas_leave_a_zone_that_they_shared_as_a_last_resort() {
        Layout cluster = new Layout(5, 3, 8, "h002");
        int _ = cluster.settle(true);
        assertEquals(8, replicas(cluster, "h002"));
        cluster.assertZonesApart();
    }

    @Test
    void a_filling_pool_gives_up_data_although_the_shares_are_equal() {
        Layout cluster = new Layout(6, 0, 24);
        cluster.hosts.forEach(host -> cluster.poolBytes.put(host, 14 * VOLUME_BYTES));
        assertFalse(wouldMove(cluster));
        cluster.catalog.volumes().values().stream()
                .filter(volume -> volume.hosts().contains(NEW))
                .forEach(volume -> cluster.dataBytes.put(volume.id(), VOLUME_BYTES));
        assertTrue(fill(cluster, NEW) > 0.8);

        int _ = cluster.settle(true);

        assertTrue(fill(cluster, NEW) <= 0.8);
    }

    @Test
    @Slow
    void it_comes_to_rest_with_unequal_pools_zones_and_guests_and_stays_there_while_data_changes_a_little() {
        int moves = 0;
        for (int history = 0; history < Rounds.of(20); history++) {
            Layout cluster = new Layout(6, history % 4, 12, NEW, "h005");
            Random random = Seeds.scrambled(Seeds.get() + history);
            cluster.hosts.forEach(host -> cluster.poolBytes.put(host, random.nextLong(6, 20) * VOLUME_BYTES));
            for (VolumeRecord volume : cluster.catalog.volumes().values()) {
                cluster.dataBytes.put(volume.id(), random.nextLong(VOLUME_BYTES));
                if (random.nextInt(3) == 0) {
                    cluster.runGuest(volume, cluster.hosts.get(random.nextInt(6)));
                }
            }
            moves += cluster.settle(true);
            cluster.guests.forEach((id, guest) -> assertTrue(
                    Objects.requireNonNull(cluster.catalog.volumes().get(id)).involves(guest)));

            // Each direction may cross a threshold once, but nothing moves back and forth.
            for (int swing = 0; swing < 8; swing++) {
                double factor = swing % 2 == 0 ? 1.02 : 1 / 1.02;
                cluster.dataBytes.replaceAll((_, bytes) -> (long) (bytes * factor));
                int edits = cluster.settle(true);
                assertTrue(swing < 6 || edits == 0, "a replica moves back and forth");
            }
        }
        assertTrue(moves > 0);
    }

    @Test
    void it_does_not_undo_the_moves_of_an_operator() {
        Layout cluster = new Layout(4, 0, 2, NEW);
        VolumeRecord left = cluster.first();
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
        Layout cluster = new Layout(5, 0, 6, NEW, "h004");
        Catalog before = cluster.catalog;
        assertTrue(wouldMove(cluster));
        assertEquals(
                Map.of(),
                Rebalancing.plan(cluster.view(), cluster.pools(), SpaceGauge.NONE, _ -> false, Set.of())
                        .changes());
        assertEquals(
                Map.of(),
                Rebalancing.plan(cluster.view(), Map.of(), SpaceGauge.NONE, _ -> true, Set.of())
                        .changes());

        cluster.lost.add("h004");
        assertFalse(wouldMove(cluster));
        cluster.lost.remove("h004");
        cluster.setMode("h004", HostRecord.Mode.DRAINED);
        assertFalse(wouldMove(cluster));

        VolumeRecord volume = before.volumes().firstEntry().getValue();
        for (CatalogEdit edit : List.of(
                new CatalogEdit().put(RebalanceSettings.KEY, new RebalanceSettings(false, 1)),
                new CatalogEdit().put(new Placement(cluster.view()).move(volume, "h000", "h004")))) {
            cluster.catalog = before.with(edit);
            assertFalse(wouldMove(cluster));
        }

        cluster.catalog = before;
        cluster.setMode("h004", HostRecord.Mode.EVACUATED);
        int _ = cluster.settle(true);
        assertEquals(0, replicas(cluster, "h004"));
        assertEquals(4, replicas(cluster, NEW));
    }

    @Test
    void a_filling_drive_is_relieved_although_its_host_has_space() {
        Layout layout = new Layout(4, 0, 1);
        VolumeRecord volume = layout.first();
        String host = volume.hosts().getLast();
        Map<String, PoolUsage> pools = layout.pools();
        DriveReport filling = new DriveReport("/pool", DriveReport.State.OK, 10L << 30, 1L << 30, null);
        pools.put(
                host,
                new PoolUsage(
                        1L << 40,
                        1L << 39,
                        Map.of(volume.id(), 1L << 30),
                        Set.of(),
                        Map.of(),
                        Map.of(DriveRecord.FIRST, filling),
                        true));

        CatalogEdit edit = Rebalancing.plan(layout.view(), pools, SpaceGauge.NONE, _ -> true, Set.of());
        assertEquals(
                host, RebalanceMove.of(layout.catalog.with(edit)).orElseThrow().from());
    }
}
