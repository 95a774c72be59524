package dev.lockstep.cluster.plan;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.function.BiPredicate;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The nodes of one volume, reduced to what they promise the cluster: the record changes by compare-and-swap, only a
/// member of its in-sync set is promoted, and a write needs every member of the set.
final class SimulatedVolume {
    /// The disk of one host, and its node.
    static final class Replica {
        /// The number of the last write that it has; -1 for a disk that has never been in sync.
        long data = -1;

        boolean running;
        boolean primary;

        @Nullable
        Membership known;
    }

    final Map<String, Replica> replicas = new TreeMap<>();

    @Nullable
    Membership record;

    long acknowledged;
    int switchovers;

    /// The members with which the primary has a session, and itself.
    private Set<String> equal = Set.of();

    private final Predicate<String> isUp;

    private final BiPredicate<String, String> isLinked;

    SimulatedVolume(Predicate<String> isUp, BiPredicate<String, String> isLinked) {
        this.isLinked = isLinked;
        this.isUp = isUp;
    }

    private Membership record() {
        return Objects.requireNonNull(record);
    }

    private Replica replica(String host) {
        return Objects.requireNonNull(replicas.get(host));
    }

    private boolean runs(String host) {
        return isUp.test(host) && replicas.containsKey(host) && replica(host).running;
    }

    Optional<NodeFacts> facts(String host, long sizeBytes) {
        return Optional.of(host)
                .filter(this::runs)
                .map(this::replica)
                .flatMap(node -> Optional.ofNullable(node.known)
                        .map(known -> new NodeFacts(node.primary, known, node.primary ? equal : Set.of(), sizeBytes)));
    }

    /// Returns the hosts whose disks have every acknowledged write.
    List<String> copies() {
        return replicas.keySet().stream()
                .filter(host -> replica(host).data == acknowledged)
                .toList();
    }

    boolean hasPrimary() {
        return record != null && runs(record.primary()) && replica(record.primary()).primary;
    }

    void found(String host, List<String> hosts) {
        if (replica(host).known == null && hosts.stream().allMatch(it -> runs(it) && replica(it).known == null)) {
            assertEquals(0, acknowledged, "a volume with data was founded again");
            Set<String> others = new TreeSet<>(hosts);
            others.remove(host);
            replica(host).data = 0;
            record = new Membership(
                    1, host, hosts.stream().map(SimulatedVolume::member).toList(), Set.of(host), others, 0, Set.of());
            promote(host);
        }
    }

    static Member member(String host) {
        return new Member(host, host + ":1", host + ":2");
    }

    /// Lets the nodes elect a primary, drop silent members, complete one resync, and acknowledge one write.
    void advance(boolean completesResync) {
        if (record == null) {
            return;
        }
        replicas.forEach((host, node) -> node.primary &= runs(host));
        if (!hasPrimary() || linked(record().primary()).size() < record().minimum()) {
            names().filter(host ->
                            runs(host) && isPromotable(host) && linked(host).size() >= record().minimum())
                    .findFirst()
                    .ifPresent(this::promote);
        }
        if (!hasPrimary()) {
            return;
        }
        List<String> running = linked(record().primary());
        Set<String> inSync =
                new TreeSet<>(running.stream().filter(this::isPromotable).toList());
        running.stream()
                .filter(host -> completesResync && !inSync.contains(host))
                .findFirst()
                .ifPresent(host -> {
                    replica(host).data = replica(record().primary()).data;
                    inSync.add(host);
                });
        equal = Set.copyOf(inSync);
        if (inSync.size() < record().minimum()) {
            inSync.addAll(record().inSync());
        }
        if (!inSync.equals(record().inSync())) {
            store(record().primary(), record().members(), inSync, record().newcomers());
        }
        running.forEach(host -> replica(host).known = record);
        assertEquals(1, replicas.values().stream().filter(node -> node.primary).count(), "primaries");
        if (equal.equals(record().inSync()) && equal.size() >= record().minimum()) {
            acknowledged++;
            equal.forEach(host -> replica(host).data = acknowledged);
        }
    }

    /// Returns the running members that a host reaches, including itself.
    private List<String> linked(String host) {
        return names().filter(it -> runs(it) && isLinked.test(host, it)).toList();
    }

    private Stream<String> names() {
        return record().members().stream().map(Member::name);
    }

    private boolean isPromotable(String host) {
        return record().inSync().contains(host) && replica(host).data >= 0;
    }

    private void promote(String host) {
        assertEquals(acknowledged, replica(host).data, "the writes of a new primary");
        replicas.values().forEach(node -> node.primary = false);
        replica(host).primary = true;
        equal = Set.of(host);
        store(host, record().members(), record().inSync(), record().newcomers());
    }

    private void store(String primary, List<Member> members, Set<String> inSync, Set<String> newcomers) {
        Set<String> names = members.stream().map(Member::name).collect(Collectors.toSet());
        record = new Membership(
                record().version() + 1,
                primary,
                members,
                inSync.stream().filter(names::contains).collect(Collectors.toSet()),
                newcomers.stream()
                        .filter(it -> names.contains(it) && !inSync.contains(it))
                        .collect(Collectors.toSet()),
                0,
                record().writers());
        equal = equal.stream().filter(names::contains).collect(Collectors.toSet());
        replica(primary).known = record;
    }

    /// Executes a step on a host's node, which rejects what a real one rejects.
    void execute(String host, Step step) {
        boolean primary = replica(host).primary;
        switch (step) {
            case Step.Promote() when !hasPrimary() && isPromotable(host) -> promote(host);
            case Step.Switchover(String other)
            when primary && equal.contains(other) && runs(other) -> {
                switchovers++;
                promote(other);
            }
            case Step.AddMember(String other)
            when primary && record().member(other).isEmpty() ->
                store(
                        host,
                        Stream.concat(record().members().stream(), Stream.of(member(other)))
                                .toList(),
                        record().inSync(),
                        Stream.concat(record().newcomers().stream(), Stream.of(other))
                                .collect(Collectors.toSet()));
            case Step.RemoveMember(String other)
            when primary ->
                store(
                        host,
                        record().members().stream()
                                .filter(it -> !it.name().equals(other))
                                .toList(),
                        record().inSync(),
                        record().newcomers());
            default -> {}
        }
    }
}
