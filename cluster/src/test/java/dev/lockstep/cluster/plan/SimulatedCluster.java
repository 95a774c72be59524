package dev.lockstep.cluster.plan;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Seeds;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterSettings;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Links;
import dev.lockstep.cluster.catalog.Presence;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Random;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;

/// Hosts that follow the real [Planner] and [ReplicaRules] with outdated views, and that lose replies.
final class SimulatedCluster {
    private static final int REPLACE_AFTER_ROUNDS = 4;
    private static final int VIEW_AGE_MAX = 3;
    static final long VOLUME_BYTES = 1L << 30;
    private static final long POOL_BYTES = 1L << 40;

    final Random random;
    final List<String> hosts;
    final Map<String, SimulatedVolume> volumes = new TreeMap<>();
    Catalog catalog;

    /// Whether views lag, planners compete and misjudge hosts, and replies are lost.
    boolean unreliable = true;

    /// The pairs of hosts that cannot reach each other.
    final Set<Set<String>> brokenLinks = new HashSet<>();

    /// The host that writes to each volume, and one that reads it, by ID.
    final Map<String, String> writers = new HashMap<>();

    final Map<String, String> readers = new HashMap<>();

    /// What each host has seen of the writer of each volume.
    private final Map<List<String>, WriterWatch> watches = new HashMap<>();

    /// Whether the planner also rebalances, without any pause.
    boolean rebalances;

    int rebalanceMoves;

    /// The size of each host's pool, if it is not [#POOL_BYTES].
    final Map<String, Long> poolBytes = new HashMap<>();

    /// The data in each volume, by ID.
    final Map<String, Long> dataBytes = new HashMap<>();

    int deletedReplicas;
    int staleEdits;

    /// The round in which each host that is down has stopped.
    private final Map<String, Integer> downSince = new TreeMap<>();

    /// The round since which each host has been isolated.
    private final Map<String, Integer> isolatedSince = new HashMap<>();

    private final List<ClusterView> history = new ArrayList<>();

    /// The index of each host's view in the history. It never decreases.
    private final Map<String, Integer> seen = new HashMap<>();

    private int round;

    SimulatedCluster(long seed, int hostCount, int zones) {
        random = Seeds.scrambled(seed);
        hosts = IntStream.range(0, hostCount).mapToObj("h%03d"::formatted).toList();
        CatalogEdit edit = new CatalogEdit().put(new ClusterSettings("simulated", 600, 2));
        for (int index = 0; index < hostCount; index++) {
            Member member = SimulatedVolume.member(hosts.get(index));
            edit.put(new HostRecord(
                    member.name(),
                    zones == 0 ? "" : "z" + index % zones,
                    member.listen(),
                    member.monitor(),
                    0,
                    HostRecord.Mode.ACTIVE));
        }
        catalog = Catalog.EMPTY.with(edit);
    }

    boolean isUp(String host) {
        return !downSince.containsKey(host);
    }

    void stop(String host) {
        downSince.putIfAbsent(host, round);
        volumes.values()
                .forEach(volume ->
                        Optional.ofNullable(volume.replicas.get(host)).ifPresent(node -> node.primary = false));
    }

    /// Starts a host, which reads etcd first.
    void start(String host) {
        downSince.remove(host);
        seen.put(host, history.size());
    }

    ClusterView view() {
        Map<String, Presence> online = new HashMap<>();
        hosts.stream()
                .filter(this::isUp)
                .forEach(host -> online.put(host, new Presence(1L << 40, null, Set.of(), 0).withLinks(links(host))));
        Map<String, Membership> memberships = new HashMap<>();
        volumes.forEach((id, volume) -> Optional.ofNullable(volume.record).ifPresent(it -> memberships.put(id, it)));
        return new ClusterView(catalog, online, memberships, Map.of(), null);
    }

    boolean isLinked(String host, String other) {
        return brokenLinks.isEmpty() || host.equals(other) || !brokenLinks.contains(Set.of(host, other));
    }

    /// Breaks all links of a host.
    void isolate(String host) {
        hosts.stream().filter(it -> !it.equals(host)).forEach(other -> brokenLinks.add(Set.of(host, other)));
    }

    private Links links(String host) {
        Set<String> unreachable =
                hosts.stream().filter(it -> isUp(it) && !isLinked(host, it)).collect(Collectors.toSet());
        Set<String> used = new HashSet<>(usedOn(host, readers));
        used.addAll(usedOn(host, writers));
        return unreachable.isEmpty() ? Links.INTACT : new Links(unreachable, used, usedOn(host, writers));
    }

    private static Set<String> usedOn(String host, Map<String, String> clients) {
        return clients.keySet().stream()
                .filter(id -> host.equals(clients.get(id)))
                .collect(Collectors.toSet());
    }

    Set<String> lost() {
        return hosts.stream()
                .filter(host -> round - downSince.getOrDefault(host, isolatedSince.getOrDefault(host, round))
                        >= REPLACE_AFTER_ROUNDS)
                .collect(Collectors.toSet());
    }

    /// Requests volumes from a host, as far as hosts for them can be found.
    void create(String origin, int count, int replicas) {
        Placement placement = new Placement(view());
        CatalogEdit edit = new CatalogEdit();
        for (int index = 0; index < count; index++) {
            String id = "v" + volumes.size();
            VolumeRecord volume = placement.fill(new VolumeRecord(
                    id,
                    id,
                    VOLUME_BYTES,
                    replicas,
                    List.of(),
                    Set.of(),
                    new VolumeRecord.Origin(origin, Map.of()),
                    null));
            if (volume.hosts().size() == replicas) {
                List<String> order = new ArrayList<>(volume.hosts());
                Collections.shuffle(order, random);
                edit.put(volume.withHosts(order));
                volumes.put(id, new SimulatedVolume(this::isUp, this::isLinked));
            }
        }
        catalog = catalog.with(edit);
    }

    SimulatedVolume nodes(VolumeRecord volume) {
        return Objects.requireNonNull(volumes.get(volume.id()));
    }

    /// Lets every node, host and planner take one step.
    void round() {
        round++;
        catalog.volumes().values().forEach(volume -> nodes(volume).advance(!unreliable || random.nextBoolean()));
        ClusterView now = view();
        history.add(now);
        hosts.forEach(host -> isolatedSince.putIfAbsent(host, round));
        isolatedSince.keySet().removeIf(Planner.isAway(now).and(this::isUp).negate());
        Set<String> lost = lost();
        Map<String, ClusterView> views = new TreeMap<>();
        for (String host : hosts) {
            int index = history.size() - 1 - (unreliable ? random.nextInt(VIEW_AGE_MAX + 1) : 0);
            views.put(host, history.get(Math.min(history.size() - 1, seen.merge(host, Math.max(0, index), Math::max))));
        }
        plan(now, lost, views);
        Map<String, VolumeRecord> amended = new TreeMap<>();
        for (VolumeRecord latest : catalog.volumes().values()) {
            VolumeRecord next = latest;
            for (String host : involved(latest, nodes(latest))) {
                ClusterView view = Objects.requireNonNull(views.get(host));
                VolumeRecord volume = view.catalog().volumes().get(latest.name());
                if (isUp(host) && volume != null) {
                    next = work(host, view, lost, volume, next);
                }
            }
            if (!next.equals(latest)) {
                amended.put(next.name(), next);
            }
            SimulatedVolume nodes = nodes(latest);
            assertTrue(nodes.record == null || !nodes.copies().isEmpty(), () -> "no copy is left of " + latest);
        }
        CatalogEdit edit = new CatalogEdit();
        amended.values().forEach(edit::put);
        deleteRemains(edit);
        catalog = catalog.with(edit);
        if (history.size() > VIEW_AGE_MAX + 1) {
            history.set(history.size() - VIEW_AGE_MAX - 2, now);
        }
    }

    private static Set<String> involved(VolumeRecord volume, SimulatedVolume nodes) {
        Set<String> all = new TreeSet<>(nodes.replicas.keySet());
        all.addAll(volume.hosts());
        all.addAll(volume.surplus());
        Optional.ofNullable(nodes.record).ifPresent(it -> all.addAll(it.writers()));
        return all;
    }

    private void plan(ClusterView now, Set<String> lost, Map<String, ClusterView> views) {
        if (unreliable && random.nextInt(3) == 0) {
            // A planner that has lost its lease: its leases and records are old, and it takes a running host for lost.
            ClusterView old = Objects.requireNonNull(views.get(anyHost()));
            CatalogEdit edit = Planner.plan(
                    new ClusterView(catalog, old.online(), old.memberships(), old.scrubs(), null), Set.of(anyHost()));
            staleEdits += edit.changes().isEmpty() ? 0 : 1;
            catalog = catalog.with(edit);
        } else {
            CatalogEdit edit = Planner.plan(now, lost);
            assertTrue(edit.changes().size() <= CatalogEdit.KEYS_MAX);
            catalog = catalog.with(edit);
            if (rebalances) {
                CatalogEdit move = Rebalancing.plan(view(), pools(), _ -> true);
                rebalanceMoves += move.changes().isEmpty() ? 0 : 1;
                catalog = catalog.with(move);
            }
        }
    }

    /// Returns what each host would measure in its pool.
    Map<String, PoolUsage> pools() {
        Map<String, PoolUsage> pools = new HashMap<>();
        for (String host : hosts) {
            Map<String, Long> replicas = volumes.keySet().stream()
                    .filter(id ->
                            Objects.requireNonNull(volumes.get(id)).replicas.containsKey(host))
                    .collect(Collectors.toMap(id -> id, id -> dataBytes.getOrDefault(id, 0L)));
            long total = poolBytes.getOrDefault(host, POOL_BYTES);
            long used = replicas.values().stream().mapToLong(it -> it).sum();
            pools.put(host, new PoolUsage(total, total - used, replicas, usedOn(host, writers)));
        }
        return pools;
    }

    String anyHost() {
        return hosts.get(random.nextInt(hosts.size()));
    }

    /// Does what a host's worker does for one volume, and returns the volume's record in the catalog after it.
    private VolumeRecord work(
            String host, ClusterView view, Set<String> lost, VolumeRecord volume, VolumeRecord latest) {
        SimulatedVolume nodes = nodes(volume);
        boolean runs = !view.isRemoved(host) && ReplicaRules.runsReplica(view, host, volume, false);
        if (runs && volume.hosts().contains(host)) {
            nodes.replicas.putIfAbsent(host, new SimulatedVolume.Replica());
        }
        SimulatedVolume.Replica replica = nodes.replicas.get(host);
        if (replica != null) {
            replica.running = runs;
            replica.primary &= runs;
        }
        if (volume.equals(latest) && !volume.involves(host) && Locality.wantsReplica(view, host, volume)) {
            return Objects.requireNonNull(catalog.with(Planner.attract(view(), host, volume))
                    .volumes()
                    .get(volume.name()));
        }
        if (replica == null || !runs) {
            return view.isRemoved(host) || !volume.equals(latest) ? latest : deleteSurplus(host, view, volume);
        }
        boolean losesReply = unreliable && random.nextInt(4) == 0;
        if (ReplicaRules.founds(view, host, volume)) {
            nodes.found(host, volume.hosts());
            return nodes.record == null || losesReply
                    ? latest
                    : latest.withMembershipId(volume.id()).completed();
        }
        Optional<String> writer = writer(host, volume, replica.primary);
        nodes.facts(host, VOLUME_BYTES)
                .flatMap(facts -> ReplicaRules.next(view, lost, host, volume, facts, writer))
                .ifPresent(step -> {
                    if (writer.filter(it -> step.equals(new Step.Switchover(it)))
                            .isPresent()) {
                        watch(host, volume).recordAttempt(nanos());
                    }
                    if (step instanceof Step.RemoveMember(String other)
                            && nodes.copies().contains(other)
                            && !view.isRemoved(other)) {
                        boolean counted =
                                Objects.requireNonNull(nodes.record).inSync().contains(other) && isUp(other);
                        assertTrue(
                                !counted
                                        || nodes.copies().size() > volume.replicas()
                                        || nodes.record.members().size() > Membership.MEMBERS_MAX,
                                () -> "a needed member was removed from " + volume);
                    }
                    nodes.execute(host, step);
                    if (losesReply) {
                        nodes.execute(host, step);
                    }
                });
        return latest;
    }

    /// A round takes five seconds.
    private long nanos() {
        return TimeUnit.SECONDS.toNanos(5L * round);
    }

    private WriterWatch watch(String host, VolumeRecord volume) {
        return watches.computeIfAbsent(List.of(host, volume.id()), _ -> new WriterWatch());
    }

    /// Lets a host observe a round of writes, and returns the writer that its role should follow.
    private Optional<String> writer(String host, VolumeRecord volume, boolean primary) {
        String writer = writers.get(volume.id());
        if (writer == null) {
            return Optional.empty();
        }
        WriterWatch watch = watch(host, volume);
        if (!primary || writer.equals(host)) {
            watch.reset();
        } else if (isUp(writer)) {
            for (int second = 4; second >= 0; second--) {
                boolean _ = watch.observe(writer, nanos() - TimeUnit.SECONDS.toNanos(second));
            }
        }
        return watch.writer(nanos());
    }

    /// Runs the guest of a volume on a host, which becomes the only one that may write.
    void runGuest(VolumeRecord volume, String host) {
        SimulatedVolume nodes = nodes(volume);
        if (nodes.record != null) {
            nodes.record = nodes.record.setting(0, Set.of(host));
            writers.put(volume.id(), host);
        }
    }

    private VolumeRecord deleteSurplus(String host, ClusterView view, VolumeRecord volume) {
        SimulatedVolume nodes = nodes(volume);
        if (nodes.replicas.containsKey(host)) {
            boolean allowed = view.membership(volume)
                    .flatMap(it -> nodes.facts(it.primary(), VOLUME_BYTES))
                    .filter(primary -> ReplicaRules.mayDelete(view, host, volume, primary))
                    .isPresent();
            if (!allowed) {
                return volume;
            }
            nodes.replicas.remove(host);
            deletedReplicas++;
            assertTrue(
                    nodes.copies().size() >= volume.replicas(), () -> host + " has deleted a needed copy of " + volume);
        }
        return volume.withoutSurplus(host);
    }

    private void deleteRemains(CatalogEdit edit) {
        for (VolumeRecord tombstone : catalog.tombstones().values()) {
            assertNotNull(tombstone.origin(), "a complete volume was deleted");
            tombstone.surplus().stream().sorted().filter(this::isUp).findFirst().ifPresent(host -> {
                nodes(tombstone).replicas.remove(host);
                edit.putTombstone(tombstone.withoutSurplus(host));
            });
        }
    }

    /// Runs without new faults until nothing changes, and returns the number of rounds.
    int settle(int roundsMax) {
        unreliable = false;
        for (int quiet = 0, count = 0; count < roundsMax; count++) {
            ClusterView before = view();
            round();
            ClusterView after = view();
            quiet = before.catalog().equals(after.catalog())
                            && before.memberships().equals(after.memberships())
                    ? quiet + 1
                    : 0;
            if (quiet > REPLACE_AFTER_ROUNDS) {
                return count;
            }
        }
        throw new AssertionError("the cluster is still changing after %d rounds".formatted(roundsMax));
    }

    /// Asserts that every volume has exactly its replicas, all in sync, on hosts that are up and not being emptied.
    void assertConverged() {
        ClusterView view = view();
        for (VolumeRecord volume : catalog.volumes().values()) {
            SimulatedVolume nodes = nodes(volume);
            Supplier<@Nullable String> state = () -> volume + " " + nodes.record + " down: " + downSince.keySet();
            Set<String> wanted = Set.copyOf(volume.hosts());
            assertEquals(volume.replicas(), wanted.size(), state);
            assertTrue(nodes.hasPrimary(), state);
            Membership record = Objects.requireNonNull(nodes.record);
            assertEquals(wanted, record.inSync(), state);
            assertEquals(wanted.size(), record.members().size(), state);
            assertEquals(
                    wanted,
                    nodes.replicas.keySet().stream()
                            .filter(host -> isUp(host) && !view.isRemoved(host) && !isolatedSince.containsKey(host))
                            .collect(Collectors.toSet()),
                    state);
            assertTrue(wanted.stream().noneMatch(host -> view.mode(host) == HostRecord.Mode.EVACUATED), state);
            assertTrue(
                    view.mode(record.primary()) == HostRecord.Mode.ACTIVE
                            || wanted.stream().noneMatch(host -> view.mode(host) == HostRecord.Mode.ACTIVE),
                    state);
        }
    }
}
