package dev.lockstep.cluster.plan;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Presence;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Collectors;
import org.junit.jupiter.api.Test;

class PlannerTest {
    @Test
    void the_forecast_gives_the_only_spare_host_to_the_host_that_is_lost_first() {
        Layout layout = new Layout(4, 0, 1, "h003");
        List<String> away = layout.first().hosts().subList(0, 2);
        layout.lost.addAll(away);
        assertEquals(
                new Planner.Forecast(0, List.of("the volume v0 has no primary to copy from")),
                Planner.forecast(layout.view(), away, SpaceGauge.NONE).get(away.getFirst()));
        layout.failOver();
        assertEquals(
                Map.of(
                        away.getFirst(),
                        new Planner.Forecast(1, List.of()),
                        away.getLast(),
                        new Planner.Forecast(0, List.of("the cluster has no further host"))),
                Planner.forecast(layout.view(), away, SpaceGauge.NONE));
    }

    @Test
    @Slow
    void a_hundred_hosts_with_ten_thousand_volumes_heal() {
        Layout cluster = new Layout(100, 5, 10_000);
        cluster.lost.addAll(List.of("h007", "h013"));

        assertTrue(cluster.settle(false) < 100);

        assertEquals(10_000, cluster.catalog.volumes().size());
        for (VolumeRecord volume : cluster.catalog.volumes().values()) {
            assertEquals(
                    3,
                    volume.hosts().stream()
                            .filter(it -> !cluster.lost.contains(it))
                            .count(),
                    volume::toString);
        }
        cluster.assertZonesApart();
        Placement placement = new Placement(cluster.view());
        assertTrue(
                cluster.hosts.stream().allMatch(host -> placement.provisionedBytes(host) >> 30 < 340),
                "the load is uneven");
    }

    @Test
    void a_host_takes_no_replica_beyond_its_capacity() {
        Layout cluster = new Layout(3, 0, 1);
        HostRecord full = new HostRecord("h000", "", "h000:1", "h000:2", Layout.VOLUME_BYTES, HostRecord.Mode.ACTIVE);
        cluster.catalog = cluster.catalog.with(new CatalogEdit().put(full));
        VolumeRecord next = new VolumeRecord("next", "next", Layout.VOLUME_BYTES, 1, List.of(), Set.of(), null, null);
        String obstacle = new Placement(cluster.view()).obstacle(full, next).orElseThrow();
        assertTrue(obstacle.contains("has only 0 MiB of its capacity left"), obstacle);
    }

    @Test
    void the_volumes_with_the_fewest_copies_are_rebuilt_first_and_few_at_a_time() {
        Layout cluster = new Layout(6, 0, 40);
        VolumeRecord last = cluster.catalog.volumes().lastEntry().getValue();
        String survivor = last.hosts().getFirst();
        Set<String> lost =
                last.hosts().stream().filter(host -> !host.equals(survivor)).collect(Collectors.toSet());
        cluster.lost.addAll(lost);
        cluster.failOver();

        ClusterView view = cluster.view();
        Catalog next = view.catalog().with(Layout.plan(view, lost));

        List<VolumeRecord> changed = next.volumes().values().stream()
                .filter(it -> !it.surplus().isEmpty())
                .toList();
        // Four hosts remain, and each takes part in two copies.
        assertTrue(!changed.isEmpty() && changed.size() <= 4, changed::toString);
        List<VolumeRecord> fromSurvivor = changed.stream()
                .filter(it -> view.membership(it).orElseThrow().primary().equals(survivor))
                .toList();
        assertFalse(fromSurvivor.isEmpty());
        assertTrue(fromSurvivor.stream().allMatch(it -> lost.stream().allMatch(it::involves)), fromSurvivor::toString);
    }

    @Test
    void a_view_that_is_not_current_changes_nothing() {
        Layout cluster = new Layout(4, 0, 3);
        ClusterView view = cluster.view();
        ClusterView outdated = new ClusterView(
                view.catalog(), view.online(), view.memberships(), view.scrubs(), Note.of("etcd is unavailable"));
        assertFalse(Layout.plan(view, Set.of("h000")).changes().isEmpty());
        assertTrue(Layout.plan(outdated, Set.of("h000")).changes().isEmpty());
    }

    @Test
    void volumes_that_were_lost_with_a_pool_do_not_hold_up_the_other_rebuilds() {
        Layout cluster = new Layout(3, 0, 0);
        cluster.lost.add("h002");
        cluster.create(8, 1);
        cluster.create(1, 2);
        cluster.lost.add("h000");
        cluster.failOver();
        ClusterView view = cluster.view();
        Map<String, Presence> online = Map.of(
                "h000", new Presence(1L << 40, "missing", Set.of(), 0),
                "h001", new Presence(0, null, Set.of(), 0),
                "h002", new Presence(1L << 40, null, Set.of(), 0));
        Catalog catalog = view.catalog();

        Catalog next = catalog.with(
                Layout.plan(new ClusterView(catalog, online, view.memberships(), view.scrubs(), null), Set.of("h000")));

        assertEquals(
                Set.of("h001", "h002"),
                Set.copyOf(Objects.requireNonNull(next.volumes().get("v8")).hosts()));
    }

    @Test
    void two_hosts_are_not_evacuated_to_one() {
        Layout cluster = new Layout(4, 0, 1);
        List<String> hosts = cluster.first().hosts();
        assertEquals(Optional.empty(), Maintenance.evacuationObstacle(cluster.view(), hosts.get(1), SpaceGauge.NONE));
        cluster.setMode(hosts.get(0), HostRecord.Mode.EVACUATED);
        assertTrue(Maintenance.evacuationObstacle(cluster.view(), hosts.get(1), SpaceGauge.NONE)
                .isPresent());
    }

    @Test
    void a_restored_record_does_not_stop_a_replica_that_is_leaving() {
        Layout cluster = new Layout(4, 0, 1);
        VolumeRecord before = cluster.first();
        String later = cluster.hosts.stream()
                .filter(it -> !before.involves(it))
                .findFirst()
                .orElseThrow();
        VolumeRecord leaving = before.withHosts(List.of(later)).withHosts(before.hosts());
        ClusterView view = cluster.view();
        ClusterView restored = new ClusterView(
                view.catalog(), view.online(), view.memberships(), view.scrubs(), Note.of("etcd has lost data"));
        assertTrue(ReplicaRules.runsReplica(restored, later, leaving, true, 0));
        assertFalse(ReplicaRules.runsReplica(restored, later, leaving, false, 0));
        assertFalse(ReplicaRules.runsReplica(view, later, leaving, true, 1));
        assertTrue(ReplicaRules.runsReplica(view, later, leaving, true, 2));

        VolumeRecord moved = leaving.withHosts(before.hosts().subList(1, 3))
                .withoutSurplus(before.hosts().getFirst());
        assertTrue(ReplicaRules.runsReplica(view, later, moved, false, 0));
    }

    @Test
    void a_new_class_moves_each_replica_once_and_nothing_moves_it_back() {
        Layout layout = new Layout(6, 0, 1);
        VolumeRecord volume = layout.first();
        List<String> spare =
                layout.hosts.stream().filter(it -> !volume.involves(it)).toList();
        CatalogEdit edit =
                VolumeSettings.DEFAULT.withDriveClass("ssd").addTo(new CatalogEdit(), layout.catalog, volume);
        spare.stream()
                .map(it -> new DriveRecord(DriveRecord.FIRST, it, "/pool", "ssd", false))
                .forEach(it -> edit.put(it.key(), it));
        layout.catalog = layout.catalog.with(edit);
        layout.runGuest(volume, volume.hosts().getFirst());

        assertEquals(3, layout.settle(true));
        assertEquals(Set.copyOf(spare), Set.copyOf(layout.first().hosts()));
    }
}
