package dev.lockstep.cluster.plan;

import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Feature;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.RebalanceSettings;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.pool.Pool;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.function.BiPredicate;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.function.ToDoubleFunction;
import java.util.stream.Stream;

/// Chooses the one move that improves the placement of the replicas most urgently. It has three goals, in this
/// order: a volume's replicas share no zone, no drive is filling, and the hosts have equal shares.
///
/// A move lowers the measure of its goal, and raises none of an earlier goal, so the moves come to an end. The
/// margins keep small changes of the data from starting new ones.
///
/// @hidden
public final class Rebalancing {
    /// A drive with a higher used fraction is filling.
    private static final double FILLING = 0.8;

    /// The highest used fraction that a move for equal shares leaves on its target.
    private static final double SHARE_FILL_MAX = 0.75;

    /// The highest used fraction that any move leaves on its target.
    private static final double FILL_MAX = 0.9;

    /// After a move, the target's used fraction or share is at most this part of what the source had before.
    private static final double GAIN = 0.9;

    /// A replica that may move.
    ///
    /// @param usedBytes the space that it takes
    /// @param fill the used fraction of its drive
    private record Replica(VolumeRecord volume, String host, long usedBytes, double fill) {}

    private final ClusterView view;
    private final Map<String, PoolUsage> pools;
    private final Placement placement;
    private final List<Replica> replicas = new ArrayList<>();

    /// The hosts that may receive replicas, the lowest share first.
    private final List<HostRecord> targets;

    private Rebalancing(
            ClusterView view, Map<String, PoolUsage> pools, Predicate<VolumeRecord> ready, Set<String> avoided) {
        this.view = view;
        this.pools = pools;
        placement = new Placement(view);
        targets = activeHosts(view)
                .filter(host -> !avoided.contains(host.name()))
                .sorted(Comparator.comparingDouble(host -> share(host.name(), 0)))
                .toList();
        for (VolumeRecord volume : view.catalog().volumes().values()) {
            if (view.membership(volume).isPresent() && Locality.isHealthy(view, volume) && ready.test(volume)) {
                volume.hosts().stream().filter(host -> mayLeave(host, volume)).forEach(host -> {
                    Long used = pool(host).replicaBytes().get(volume.id());
                    if (used != null) {
                        Pool.Space drive = pool(host).space(ReplicaDrive.of(view.catalog(), host, volume).stream());
                        replicas.add(new Replica(volume, host, used, fill(drive, 0)));
                    }
                });
            }
        }
    }

    /// Whether rebalancing is switched on, and no maintenance, outage or other copy takes precedence.
    public static boolean isAllowed(ClusterView view) {
        return view.isCurrent()
                && RebalanceSettings.of(view.catalog()).enabled()
                && Feature.REBALANCING.obstacle(view).isEmpty()
                && Reachability.isIntact(view)
                && view.catalog().storageHosts().stream().allMatch(host -> isSteady(view, host))
                && !Planner.isCopying(view);
    }

    private static boolean isSteady(ClusterView view, HostRecord host) {
        return switch (host.mode()) {
            case ACTIVE -> !Planner.isAway(view).test(host.name());
            case DRAINED -> false;
            case EVACUATED, REMOVED ->
                view.catalog().volumes().values().stream().noneMatch(it -> view.needs(host.name(), it));
        };
    }

    /// Returns the edit that begins the next move; empty if there is none, or one is under way.
    ///
    /// @param pools the measurements of the hosts. Nothing moves unless each active host has one
    /// @param ready whether a volume's snapshots and its copy from a snapshot are complete
    /// @param avoided the hosts that receive no replica
    public static CatalogEdit plan(
            ClusterView view, Map<String, PoolUsage> pools, Predicate<VolumeRecord> ready, Set<String> avoided) {
        if (!isAllowed(view)
                || RebalanceMove.of(view.catalog()).isPresent()
                || !activeHosts(view)
                        .map(host -> pools.get(host.name()))
                        .allMatch(pool -> pool != null && pool.totalBytes() > 0)) {
            return new CatalogEdit();
        }
        Rebalancing rules = new Rebalancing(view, pools, ready, avoided);
        return rules.separateZones()
                .or(rules::relievePool)
                .or(rules::equalizeShares)
                .orElseGet(CatalogEdit::new);
    }

    private static Stream<HostRecord> activeHosts(ClusterView view) {
        return view.catalog().storageHosts().stream().filter(host -> host.mode() == HostRecord.Mode.ACTIVE);
    }

    /// A replica stays on the host of its guest, and where an operator has put it.
    private boolean mayLeave(String host, VolumeRecord volume) {
        return !view.membership(volume).orElseThrow().writers().contains(host)
                && !VolumeSettings.of(view.catalog(), volume).movedTo().contains(host);
    }

    private Optional<CatalogEdit> separateZones() {
        return firstMove(
                it -> placement.neighbours(it.host(), it.volume().hosts()) > 0,
                it -> share(it.host(), 0),
                (it, to) -> placement.addedNeighbours(it.volume(), it.host(), to) < 0,
                _ -> "it shares a zone with another");
    }

    private Optional<CatalogEdit> relievePool() {
        return firstMove(
                it -> it.fill() > FILLING && it.usedBytes() > 0,
                it -> it.fill(),
                (it, to) -> fill(space(to, it), it.usedBytes()) <= GAIN * it.fill(),
                it -> "%s of %s was %d %% full"
                        .formatted(
                                pool(it.host()).drives().size() > 1 ? "a drive" : "the pool",
                                it.host(),
                                Math.round(100 * it.fill())));
    }

    /// This goal is not worth the local reads of a host's clients.
    private Optional<CatalogEdit> equalizeShares() {
        return firstMove(
                it -> !pool(it.host()).attached().contains(it.volume().id()),
                it -> share(it.host(), 0),
                (it, to) -> share(to, it.volume().sizeBytes()) <= GAIN * share(it.host(), 0)
                        && fill(space(to, it), it.usedBytes()) <= SHARE_FILL_MAX,
                it -> "%s has more than its share".formatted(it.host()));
    }

    /// Returns the first move that serves a goal. The most urgent hosts come first. On a host, secondaries come
    /// before primaries, whose move needs a switchover, and then the replicas with the most data.
    private Optional<CatalogEdit> firstMove(
            Predicate<Replica> concerned,
            ToDoubleFunction<Replica> urgency,
            BiPredicate<Replica, String> improves,
            Function<Replica, String> reason) {
        List<Replica> ordered = replicas.stream()
                .filter(concerned)
                .sorted(Comparator.comparingDouble(urgency)
                        .reversed()
                        .thenComparing(this::isPrimary)
                        .thenComparingLong(it -> -it.usedBytes()))
                .toList();
        for (Replica replica : ordered) {
            for (HostRecord target : targets) {
                if (improves.test(replica, target.name()) && mayReceive(target, replica)) {
                    VolumeRecord volume = replica.volume();
                    RebalanceMove move = new RebalanceMove(
                            volume.name(), volume.id(), replica.host(), target.name(), reason.apply(replica));
                    return Optional.of(new CatalogEdit()
                            .put(placement.move(volume, move.from(), move.to()))
                            .put(RebalanceMove.KEY, move));
                }
            }
        }
        return Optional.empty();
    }

    private boolean mayReceive(HostRecord target, Replica replica) {
        VolumeRecord volume = replica.volume();
        Pool.Space drive = space(target.name(), replica);
        return !volume.involves(target.name())
                && !VolumeSettings.of(view.catalog(), volume).movedFrom().contains(target.name())
                && placement.addedNeighbours(volume, replica.host(), target.name()) <= 0
                && placement.obstacle(target, volume).isEmpty()
                && fill(drive, replica.usedBytes()) <= FILL_MAX
                && replica.usedBytes() <= drive.copyBytes();
    }

    /// Returns the space of the drive on which a host would store a replica.
    private Pool.Space space(String target, Replica replica) {
        return pool(target).space(placement.drives(target, replica.volume()).stream());
    }

    /// Returns the used fraction of a drive after it has gained some bytes.
    private static double fill(Pool.Space drive, long addedBytes) {
        return ((double) drive.totalBytes() - drive.freeBytes() + addedBytes) / drive.totalBytes();
    }

    private boolean isPrimary(Replica replica) {
        return view.membership(replica.volume()).orElseThrow().primary().equals(replica.host());
    }

    /// Returns the sizes of a host's replicas as a fraction of its capacity, or else of its drives. Unlike the
    /// free space, neither changes with a move.
    private double share(String host, long addedBytes) {
        long capacity = Objects.requireNonNull(view.catalog().hosts().get(host)).capacityBytes();
        return ((double) placement.provisionedBytes(host) + addedBytes)
                / (capacity > 0 ? capacity : pool(host).totalBytes());
    }

    private PoolUsage pool(String host) {
        return Objects.requireNonNull(pools.get(host));
    }
}
