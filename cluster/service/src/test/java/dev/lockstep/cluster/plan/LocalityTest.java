package dev.lockstep.cluster.plan;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Seeds;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Presence;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.pool.RepairRecord;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import org.junit.jupiter.api.Test;

class LocalityTest {
    private static String stranger(Layout cluster, VolumeRecord volume) {
        return cluster.hosts.stream()
                .filter(it -> !volume.involves(it))
                .findFirst()
                .orElseThrow();
    }

    @Test
    void replicas_reach_their_guests_and_keep_their_zones_apart() {
        Layout cluster = new Layout(7, 3, 10);
        Random random = Seeds.scrambled(Seeds.get());
        cluster.catalog.volumes().values().forEach(it -> cluster.runGuest(it, cluster.hosts.get(random.nextInt(7))));
        int _ = cluster.settle(false);
        for (VolumeRecord volume : cluster.catalog.volumes().values()) {
            assertTrue(volume.hosts().contains(cluster.guests.get(volume.id())), volume::toString);
        }
        cluster.assertZonesApart();
    }

    @Test
    void writers_that_take_turns_move_the_role_only_a_few_times() {
        WriterWatch watch = new WriterWatch();
        int switchovers = 0;
        for (int second = 0; second < 1500; second++) {
            long nanos = Duration.ofSeconds(second).toNanos();
            if (watch.observe(second / 15 % 2 == 0 ? "h000" : "h001", nanos)) {
                watch.recordAttempt(nanos);
                switchovers++;
            }
        }
        assertEquals(2, switchovers);
    }

    @Test
    void no_replica_returns_to_a_guest_after_an_explicit_move() {
        Layout cluster = new Layout(4, 0, 1);
        VolumeRecord volume = cluster.first();
        String host = stranger(cluster, volume);
        cluster.runGuest(volume, host);
        cluster.catalog = cluster.catalog.with(
                VolumeSettings.DEFAULT.withPlacedFor(host).addTo(new CatalogEdit(), cluster.catalog, volume));
        assertEquals(0, cluster.settle(false));
        assertEquals(volume, cluster.first());
    }

    @Test
    void a_failing_drive_attracts_no_replica_and_is_the_last_choice_for_a_rebuild() {
        Layout cluster = new Layout(5, 0, 1);
        VolumeRecord volume = cluster.first();
        String host = stranger(cluster, volume);
        cluster.runGuest(volume, host);
        cluster.catalog = cluster.catalog.with(
                new CatalogEdit().put(RepairRecord.key(host), new RepairRecord(0, 0, 0, 0).plus(100)));
        assertEquals(Map.of(), Planner.attract(cluster.view(), host, volume).changes());
        assertEquals(
                host,
                new Placement(cluster.view())
                        .fill(volume.withReplicas(5))
                        .hosts()
                        .getLast());
    }

    @Test
    void no_replica_moves_to_a_full_host_or_while_one_is_missing() {
        Layout cluster = new Layout(4, 0, 1);
        VolumeRecord volume = cluster.first();
        String host = stranger(cluster, volume);
        cluster.runGuest(volume, host);
        ClusterView view = cluster.view();
        assertFalse(Planner.attract(view, host, volume).changes().isEmpty());

        // The host measures the data before it applies the edit, so the size need not fit.
        Map<String, Presence> tight = new HashMap<>(view.online());
        tight.put(host, new Presence(volume.sizeBytes() - 1, null, Set.of(), 0));
        ClusterView thin = new ClusterView(view.catalog(), tight, view.memberships(), view.scrubs(), null);
        assertFalse(Planner.attract(thin, host, volume).changes().isEmpty());

        Map<String, Presence> full = new HashMap<>(view.online());
        full.put(host, new Presence(0, null, Set.of(), 0));
        Map<String, Presence> degraded = new HashMap<>(view.online());
        degraded.remove(volume.hosts().getLast());
        for (Map<String, Presence> online : List.of(full, degraded)) {
            ClusterView changed = new ClusterView(view.catalog(), online, view.memberships(), view.scrubs(), null);
            assertEquals(Map.of(), Planner.attract(changed, host, volume).changes());
        }
    }
}
