package dev.lockstep.cluster.plan;

import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterSettings;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Presence;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.IntStream;

/// The input of the placement rules: hosts named `h000` and so on, and volumes named `v0` and so on.
final class Layout {
    static final long VOLUME_BYTES = 1L << 30;
    private static final long POOL_BYTES = 1L << 40;
    private static final int EDITS_MAX = 600;

    final List<String> hosts;
    Catalog catalog;

    /// The hosts that have been offline for `replace-after`.
    final Set<String> lost = new HashSet<>();

    /// The size of each host's pool, if it is not [#POOL_BYTES].
    final Map<String, Long> poolBytes = new HashMap<>();

    /// The data in each volume, by ID.
    final Map<String, Long> dataBytes = new HashMap<>();

    /// The host of each volume's guest, by ID.
    final Map<String, String> guests = new HashMap<>();

    private final Map<String, Membership> memberships = new HashMap<>();

    /// Places volumes of three replicas while the late hosts are offline.
    Layout(int hostCount, int zones, int volumes, String... late) {
        hosts = IntStream.range(0, hostCount).mapToObj("h%03d"::formatted).toList();
        CatalogEdit edit = new CatalogEdit().put(new ClusterSettings("test", 600, 2));
        for (int index = 0; index < hostCount; index++) {
            Member member = member(hosts.get(index));
            String zone = zones == 0 ? "" : "z" + index % zones;
            edit.put(new HostRecord(member.name(), zone, member.listen(), member.monitor(), 0, HostRecord.Mode.ACTIVE));
        }
        catalog = Catalog.EMPTY.with(edit);
        lost.addAll(List.of(late));
        create(volumes, 3);
        lost.clear();
    }

    private static Member member(String host) {
        return new Member(host, host + ":1", host + ":2");
    }

    void create(int count, int replicas) {
        Placement placement = new Placement(view());
        CatalogEdit edit = new CatalogEdit();
        for (int index = 0; index < count; index++) {
            String id = "v" + (memberships.size() + index);
            VolumeRecord.Origin origin = new VolumeRecord.Origin("h000", Map.of());
            VolumeRecord volume = new VolumeRecord(id, id, VOLUME_BYTES, replicas, List.of(), Set.of(), origin, null);
            edit.put(placement.fill(volume).withMembershipId(id).completed());
        }
        complete(edit);
    }

    /// Plans with the space that the hosts publish.
    static CatalogEdit plan(ClusterView view, Set<String> lost) {
        return Planner.plan(view, lost, new Placement(view), Set.of(), _ -> 0).edit();
    }

    VolumeRecord first() {
        return catalog.volumes().firstEntry().getValue();
    }

    void setMode(String host, HostRecord.Mode mode) {
        catalog = catalog.with(new CatalogEdit()
                .put(Objects.requireNonNull(catalog.hosts().get(host)).withMode(mode)));
    }

    void runGuest(VolumeRecord volume, String host) {
        guests.put(volume.id(), host);
        memberships.computeIfPresent(volume.id(), (_, it) -> it.setting(0, Set.of(host)));
    }

    ClusterView view() {
        Map<String, Presence> online = hosts.stream()
                .filter(it -> !lost.contains(it))
                .collect(Collectors.toMap(it -> it, _ -> new Presence(POOL_BYTES, null, Set.of(), 0)));
        return new ClusterView(catalog, online, Map.copyOf(memberships), Map.of(), null);
    }

    /// Returns what each host would measure in its pool.
    Map<String, PoolUsage> pools() {
        Map<String, PoolUsage> pools = new HashMap<>();
        for (String host : hosts) {
            Map<String, Long> replicas = catalog.volumes().values().stream()
                    .filter(it -> it.involves(host))
                    .collect(Collectors.toMap(VolumeRecord::id, it -> dataBytes.getOrDefault(it.id(), 0L)));
            Set<String> attached = guests.keySet().stream()
                    .filter(id -> host.equals(guests.get(id)))
                    .collect(Collectors.toSet());
            long total = poolBytes.getOrDefault(host, POOL_BYTES);
            long used = replicas.values().stream().mapToLong(it -> it).sum();
            pools.put(host, new PoolUsage(total, total - used, replicas, attached, Map.of(), Map.of(), true));
        }
        return pools;
    }

    /// Stores an edit, and the state after its copies: each volume is in sync on exactly its hosts.
    private void complete(CatalogEdit edit) {
        catalog = catalog.with(edit);
        CatalogEdit done = new CatalogEdit();
        for (VolumeRecord volume : catalog.volumes().values()) {
            List<String> members = volume.hosts();
            String primary = members.stream()
                    .filter(it -> !lost.contains(it))
                    .findFirst()
                    .orElse(members.getFirst());
            String guest = guests.get(volume.id());
            memberships.put(
                    volume.id(),
                    new Membership(
                            1,
                            primary,
                            members.stream().map(Layout::member).toList(),
                            Set.copyOf(members),
                            Set.of(),
                            0,
                            guest == null ? Set.of() : Set.of(guest)));
            if (!volume.surplus().isEmpty()) {
                done.put(volume.surplus().stream().reduce(volume, VolumeRecord::withoutSurplus, (_, last) -> last));
            }
        }
        catalog = catalog.with(done);
    }

    /// Moves the primaries away from the lost hosts.
    void failOver() {
        complete(new CatalogEdit());
    }

    /// Completes the edits of [Planner] and [Rebalancing] until they have none, and returns their number.
    int settle(boolean rebalances) {
        failOver();
        for (int count = 0; count < EDITS_MAX; count++) {
            ClusterView view = view();
            CatalogEdit edit = plan(view, lost);
            for (Map.Entry<String, String> guest : guests.entrySet()) {
                if (edit.changes().isEmpty()) {
                    VolumeRecord volume =
                            Objects.requireNonNull(catalog.volumes().get(guest.getKey()));
                    edit = Planner.attract(view, guest.getValue(), volume);
                }
            }
            if (edit.changes().isEmpty() && rebalances) {
                edit = Rebalancing.plan(view, pools(), SpaceGauge.NONE, _ -> true, Set.of());
            }
            if (edit.changes().isEmpty()) {
                return count;
            }
            assertTrue(edit.changes().size() <= CatalogEdit.KEYS_MAX);
            complete(edit);
        }
        throw new AssertionError("the replicas are still moving after %d edits".formatted(EDITS_MAX));
    }

    void assertZonesApart() {
        Placement placement = new Placement(view());
        for (VolumeRecord volume : catalog.volumes().values()) {
            assertTrue(
                    volume.hosts().stream().allMatch(host -> placement.neighbours(host, volume.hosts()) == 0),
                    volume::toString);
        }
    }
}
