package dev.lockstep.cluster.plan;

import static dev.lockstep.cluster.plan.Layout.VOLUME_BYTES;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.DriveReport;
import dev.lockstep.cluster.catalog.DriveRequest;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Presence;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.pool.Pool;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Random;
import java.util.Set;
import java.util.stream.Collectors;
import org.junit.jupiter.api.Test;

/// The choice among hosts and drives. The replicas begin on the first drives of `h000`, `h001` and `h002`.
class PlacementTest {
    private static final long GIB = 1L << 30;
    private static final String OWN = "h000";
    private static final String SPARE = "h003";

    /// A layout whose drives have sizes, and other files.
    private static final class Drives implements SpaceGauge {
        final Layout layout;
        private final Map<String, Pool.Space> withoutReplicas = new HashMap<>();

        Drives(int volumes) {
            layout = new Layout(4, 0, volumes, SPARE);
            layout.hosts.forEach(host -> put(host, DriveRecord.FIRST, "", 1000 * GIB, 1000 * GIB));
            for (VolumeRecord volume : volumes()) {
                layout.dataBytes.put(volume.id(), VOLUME_BYTES);
                volume.hosts().forEach(host -> store(volume, drive(host, DriveRecord.FIRST)));
            }
        }

        List<VolumeRecord> volumes() {
            return List.copyOf(layout.catalog.volumes().values());
        }

        void apply(CatalogEdit edit) {
            layout.catalog = layout.catalog.with(edit);
        }

        void put(String host, String id, String driveClass, long totalBytes, long freeBytes) {
            DriveRecord drive = new DriveRecord(id, host, "/" + id, driveClass, false);
            apply(new CatalogEdit().put(drive.key(), drive));
            withoutReplicas.put(drive.key(), new Pool.Space(totalBytes, freeBytes));
        }

        DriveRecord drive(String host, String id) {
            return DriveRecord.find(layout.catalog, host, id).orElseThrow();
        }

        void store(VolumeRecord volume, DriveRecord drive) {
            apply(new CatalogEdit().put(ReplicaDrive.key(drive.host(), volume), ReplicaDrive.on(drive.id())));
        }

        void removeFirst() {
            DriveRecord first = drive(OWN, DriveRecord.FIRST);
            apply(new CatalogEdit().put(first.key(), first.withRemoving(true)));
        }

        private Pool.Space space(DriveRecord drive) {
            Pool.Space empty = Objects.requireNonNull(withoutReplicas.get(drive.key()));
            long used = volumes().stream()
                    .filter(it ->
                            ReplicaDrive.of(layout.catalog, drive.host(), it).equals(Optional.of(drive)))
                    .mapToLong(it -> neededBytes(drive, it))
                    .sum();
            return new Pool.Space(empty.totalBytes(), empty.freeBytes() - used);
        }

        @Override
        public Optional<Pool.Space> space(DriveRecord drive, VolumeRecord volume) {
            return Optional.of(space(drive));
        }

        @Override
        public long neededBytes(DriveRecord drive, VolumeRecord volume) {
            return layout.dataBytes.getOrDefault(volume.id(), 0L);
        }

        Map<String, DriveReport> reports(String host) {
            return DriveRecord.of(layout.catalog, host).stream()
                    .collect(Collectors.toMap(
                            DriveRecord::id,
                            it -> new DriveReport(
                                    it.path(),
                                    DriveReport.State.OK,
                                    space(it).totalBytes(),
                                    space(it).freeBytes(),
                                    null)));
        }

        ClusterView view() {
            ClusterView plain = layout.view();
            Map<String, Presence> online = new HashMap<>();
            plain.online().forEach((host, it) -> online.put(host, it.withDrives(reports(host))));
            return new ClusterView(plain.catalog(), online, plain.memberships(), Map.of(), null);
        }

        Map<String, PoolUsage> pools() {
            Map<String, PoolUsage> pools = layout.pools();
            pools.replaceAll((host, it) -> new PoolUsage(
                    it.totalBytes(), it.freeBytes(), it.replicaBytes(), it.attached(), Map.of(), reports(host), true));
            return pools;
        }

        Placement placement() {
            return new Placement(view(), this);
        }

        Planner.Plan plan(Set<String> overdue) {
            return Planner.plan(
                    view(), Set.of(), placement(), overdue, it -> layout.dataBytes.getOrDefault(it.id(), 0L));
        }

        /// Returns how many replicas the next edit gives the spare host.
        long movesToSpare(Set<String> overdue) {
            return layout.catalog.with(plan(overdue).edit()).volumes().values().stream()
                    .filter(it -> it.hosts().contains(SPARE))
                    .count();
        }

        /// Returns the host that [#OWN] expects to take its replica.
        Optional<String> hostsChoice() {
            return placement().chooseFor(layout.first(), OWN, _ -> true).map(DriveRecord::host);
        }

        Optional<DriveRelief.Move> relief(Set<String> failed) {
            return DriveRelief.plan(
                    view(),
                    placement(),
                    OWN,
                    Objects.requireNonNull(pools().get(OWN)),
                    (_, drive) -> failed.contains(drive.id()) ? 1 : 0);
        }
    }

    private static Drives replacing() {
        Drives cluster = new Drives(1);
        cluster.put(OWN, "new", "", 100 * GIB, 100 * GIB);
        cluster.removeFirst();
        return cluster;
    }

    @Test
    void a_spare_host_takes_the_replica_only_if_that_leaves_it_no_fuller_than_the_own_drive() {
        for (long free : List.of(100 * GIB, 10 * GIB, 5 * GIB / 2)) {
            Drives cluster = replacing();
            cluster.put(SPARE, DriveRecord.FIRST, "", 100 * GIB, free);
            assertEquals(Optional.of(free == 100 * GIB ? SPARE : OWN), cluster.hostsChoice());
            assertEquals(free == 100 * GIB ? 1 : 0, cluster.movesToSpare(Set.of()));
            assertEquals(free >= 10 * GIB ? 1 : 0, cluster.movesToSpare(Set.of("v0")));
        }
    }

    @Test
    void a_capacity_does_not_hide_the_lack_of_space_and_each_choice_counts_for_the_next() {
        Drives cluster = new Drives(2);
        HostRecord old = Objects.requireNonNull(cluster.layout.catalog.hosts().get(SPARE));
        cluster.apply(new CatalogEdit()
                .put(new HostRecord(SPARE, "", old.listen(), old.monitor(), 1000 * GIB, HostRecord.Mode.ACTIVE)));
        cluster.removeFirst();
        for (int room = 0; room <= 2; room++) {
            cluster.put(SPARE, DriveRecord.FIRST, "", 100 * GIB, (2 + room) * GIB + GIB / 2);
            assertEquals(room, cluster.movesToSpare(Set.of()));
            assertEquals(
                    room == 0,
                    cluster.placement().obstacles(cluster.layout.first()).contains("it needs 1 GiB of space on h003"));
            assertEquals(
                    room < 2,
                    Maintenance.evacuationObstacle(cluster.view(), OWN, cluster).isPresent());
        }
    }

    @Test
    void the_volumes_with_the_most_data_move_first() {
        Drives cluster = new Drives(4);
        VolumeRecord largest = cluster.volumes().getLast();
        cluster.layout.dataBytes.replaceAll((id, _) -> id.equals(largest.id()) ? GIB : GIB / 4);
        cluster.removeFirst();
        assertTrue(cluster.layout
                .catalog
                .with(cluster.plan(Set.of()).edit())
                .current(largest)
                .orElseThrow()
                .hosts()
                .contains(SPARE));
    }

    /// Returns a layout in which the spare host shares a zone with `h001`.
    private static Drives zoned() {
        Drives zoned = replacing();
        for (String name : List.of("h001", SPARE)) {
            HostRecord old = Objects.requireNonNull(zoned.layout.catalog.hosts().get(name));
            zoned.apply(new CatalogEdit().put(new HostRecord(name, "z", old.listen(), old.monitor(), 0, old.mode())));
        }
        return zoned;
    }

    @Test
    void a_replica_that_waits_for_the_move_of_another_stays_in_its_zone() {
        Drives cluster = zoned();
        cluster.put("h002", "new", "", 100 * GIB, 100 * GIB);
        cluster.apply(new CatalogEdit()
                .put(
                        ReplicaDrive.key("h002", cluster.layout.first()),
                        ReplicaDrive.mirroring(DriveRecord.FIRST, "new")));
        assertEquals(Set.of(), cluster.plan(Set.of()).awaited());
        assertEquals(0, cluster.movesToSpare(Set.of("v0")));
    }

    @Test
    void a_replica_avoids_the_zone_of_a_host_that_is_restarting() {
        Drives cluster = zoned();
        ClusterView all = cluster.view();
        Map<String, Presence> online = new HashMap<>(all.online());
        online.remove("h001");
        Placement placement =
                new Placement(new ClusterView(all.catalog(), online, all.memberships(), Map.of(), null), cluster);
        assertEquals(
                Optional.of(OWN),
                placement.chooseFor(cluster.layout.first(), OWN, _ -> true).map(DriveRecord::host));
    }

    @Test
    void a_replica_stays_in_its_zone_and_beside_its_guest_unless_its_host_does_not_act() {
        Drives guest = replacing();
        guest.layout.runGuest(guest.layout.first(), OWN);
        for (Drives cluster : List.of(zoned(), guest)) {
            assertEquals(Optional.of(OWN), cluster.hostsChoice());
            assertEquals(Set.of("v0"), cluster.plan(Set.of()).awaited());
            assertEquals(0, cluster.movesToSpare(Set.of()));
            assertEquals(1, cluster.movesToSpare(Set.of("v0")));
        }
    }

    @Test
    void a_host_on_which_a_replica_has_failed_comes_last() {
        Layout layout = new Layout(5, 0, 1);
        VolumeRecord volume = layout.first();
        Placement placement = new Placement(layout.view());
        String first = placement.choose(volume, volume.hosts()).orElseThrow();
        placement.distrust(Set.of(first));
        assertFalse(placement.choose(volume, volume.hosts()).orElseThrow().equals(first));
    }

    @Test
    void the_smallest_replica_that_suffices_leaves_a_full_drive_for_one_of_its_class() {
        Drives cluster = new Drives(3);
        cluster.layout.dataBytes.putAll(Map.of("v0", GIB, "v1", 6 * GIB, "v2", 20 * GIB));
        cluster.put(OWN, DriveRecord.FIRST, "ssd", 100 * GIB, 28 * GIB);
        assertEquals(Optional.empty(), cluster.relief(Set.of()));
        cluster.put(OWN, "slow", "hdd", 1000 * GIB, 1000 * GIB);
        assertEquals("v1", cluster.relief(Set.of()).orElseThrow().volume().id());

        cluster.volumes()
                .forEach(it -> cluster.apply(VolumeSettings.DEFAULT
                        .withDriveClass("ssd")
                        .addTo(new CatalogEdit(), cluster.layout.catalog, it)));
        assertEquals(Optional.empty(), cluster.relief(Set.of()));
        cluster.put(OWN, "large", "ssd", 200 * GIB, 200 * GIB);
        cluster.put(OWN, "small", "ssd", 100 * GIB, 100 * GIB);
        assertEquals("large", cluster.relief(Set.of()).orElseThrow().target().id());
        assertEquals(
                "small", cluster.relief(Set.of("large")).orElseThrow().target().id());
    }

    @Test
    void the_relief_of_random_drives_moves_no_replica_in_a_circle() {
        int moves = 0;
        for (int round = 0; round < Rounds.of(40); round++) {
            Random random = Seeds.scrambled(Seeds.get() + round);
            Drives cluster = new Drives(6);
            cluster.layout.dataBytes.replaceAll((_, _) -> random.nextLong(10 * GIB));
            long used = cluster.layout.dataBytes.values().stream()
                    .mapToLong(it -> it)
                    .sum();
            cluster.put(OWN, DriveRecord.FIRST, "", 200 * GIB, used + random.nextLong(3 * GIB));
            List.of("b", "c").forEach(id -> cluster.put(OWN, id, "", 200 * GIB, random.nextLong(25 * GIB)));
            int count = 0;
            for (var move = cluster.relief(Set.of()); move.isPresent(); move = cluster.relief(Set.of())) {
                cluster.store(move.get().volume(), move.get().target());
                assertTrue(cluster.space(move.get().target()).copyBytes() > 0);
                assertTrue(++count <= 12);
            }
            moves += count;
        }
        assertTrue(moves > 0);
    }

    @Test
    void rebalancing_uses_another_drive_of_the_host() {
        Drives cluster = new Drives(1);
        cluster.put(OWN, DriveRecord.FIRST, "", 100 * GIB, 15 * GIB);
        cluster.put(OWN, "new", "", 100 * GIB, 100 * GIB);

        cluster.apply(Rebalancing.plan(cluster.view(), cluster.pools(), cluster, _ -> true, Set.of()));
        VolumeRecord volume = cluster.layout.first();
        assertTrue(RebalanceMove.of(cluster.layout.catalog).orElseThrow().isWithinHost());
        assertEquals(
                "new",
                DriveRequest.of(cluster.layout.catalog, OWN, volume)
                        .orElseThrow()
                        .to());
        cluster.store(volume, cluster.drive(OWN, "new"));
        assertEquals(Optional.empty(), RebalanceMove.of(cluster.layout.catalog));
    }
}
