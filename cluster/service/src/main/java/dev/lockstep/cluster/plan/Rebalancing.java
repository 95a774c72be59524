package dev.lockstep.cluster.plan;

import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.DriveRequest;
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
public final class Rebalancing {
    /// The highest used fraction that a move for equal shares leaves on its target.
    private static final double SHARE_FILL_MAX = 0.75;

    /// The highest used fraction that any move leaves on its target.
    private static final double FILL_MAX = 0.9;

    /// After a move, the target's used fraction or share is at most this part of what the source had before.
    private static final double GAIN = 0.9;

    /// A replica that may move.
    ///
    /// @param usedBytes the space that it takes
    /// @param drive the space of its drive
    private record Replica(VolumeRecord volume, String host, long usedBytes, Pool.Space drive) {
        double fill() {
            return Rebalancing.fill(drive, 0);
        }
    }

    private final ClusterView view;
    private final Map<String, PoolUsage> pools;
    private final Placement placement;
    private final List<Replica> replicas = new ArrayList<>();

    /// The hosts that receive no replica.
    private final Set<String> avoided;

    private Rebalancing(
            ClusterView view,
            Map<String, PoolUsage> pools,
            SpaceGauge gauge,
            Predicate<VolumeRecord> ready,
            Set<String> avoided) {
        this.view = view;
        this.pools = pools;
        this.avoided = avoided;
        placement = new Placement(view, gauge);
        for (VolumeRecord volume : view.catalog().volumes().values()) {
            if (view.membership(volume).isPresent() && Locality.isHealthy(view, volume) && ready.test(volume)) {
                volume.hosts().stream().filter(host -> !isPlaced(host, volume)).forEach(host -> {
                    Long used = pool(host).replicaBytes().get(volume.id());
                    if (used != null) {
                        Pool.Space drive = pool(host).space(ReplicaDrive.of(view.catalog(), host, volume).stream());
                        replicas.add(new Replica(volume, host, used, drive));
                    }
                });
            }
        }
    }

    /// Whether rebalancing is switched on, and no maintenance, outage or other copy takes precedence.
    public static boolean isAllowed(ClusterView view) {
        return view.isCurrent()
                && RebalanceSettings.of(view.catalog()).enabled()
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
            ClusterView view,
            Map<String, PoolUsage> pools,
            SpaceGauge gauge,
            Predicate<VolumeRecord> ready,
            Set<String> avoided) {
        if (!isAllowed(view)
                || RebalanceMove.of(view.catalog()).isPresent()
                || !activeHosts(view)
                        .map(host -> pools.get(host.name()))
                        .allMatch(pool -> pool != null && pool.totalBytes() > 0)) {
            return new CatalogEdit();
        }
        Rebalancing rules = new Rebalancing(view, pools, gauge, ready, avoided);
        return rules.separateZones()
                .or(rules::relievePool)
                .or(rules::equalizeShares)
                .orElseGet(CatalogEdit::new);
    }

    private static Stream<HostRecord> activeHosts(ClusterView view) {
        return view.catalog().storageHosts().stream().filter(host -> host.mode() == HostRecord.Mode.ACTIVE);
    }

    /// A replica stays where an operator has put it.
    private boolean isPlaced(String host, VolumeRecord volume) {
        return VolumeSettings.of(view.catalog(), volume).movedTo().contains(host);
    }

    private Optional<CatalogEdit> separateZones() {
        return firstMove(
                it -> placement.neighbours(it.host(), it.volume().hosts()) > 0,
                it -> share(it.host(), 0),
                (it, to) -> placement.addedNeighbours(it.volume(), it.host(), to.host()) < 0,
                _ -> "it shares a zone with another");
    }

    private Optional<CatalogEdit> relievePool() {
        return firstMove(
                it -> Fullness.of(it.drive()) != Fullness.ROOMY && it.usedBytes() > 0,
                Replica::fill,
                (it, to) -> fill(space(to), it.usedBytes()) <= GAIN * it.fill(),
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
                (it, to) -> share(to.host(), it.volume().sizeBytes()) <= GAIN * share(it.host(), 0)
                        && fill(space(to), it.usedBytes()) <= SHARE_FILL_MAX,
                it -> "%s has more than its share".formatted(it.host()));
    }

    /// Returns the first move that serves a goal. The most urgent hosts come first. On a host, secondaries come
    /// before primaries, whose move needs a switchover, and then the replicas with the most data.
    private Optional<CatalogEdit> firstMove(
            Predicate<Replica> concerned,
            ToDoubleFunction<Replica> urgency,
            BiPredicate<Replica, DriveRecord> improves,
            Function<Replica, String> reason) {
        List<Replica> ordered = replicas.stream()
                .filter(concerned)
                .sorted(Comparator.comparingDouble(urgency)
                        .reversed()
                        .thenComparing(this::isPrimary)
                        .thenComparingLong(it -> -it.usedBytes()))
                .toList();
        for (Replica replica : ordered) {
            VolumeRecord volume = replica.volume();
            Predicate<DriveRecord> allowed = it -> view.mode(it.host()) == HostRecord.Mode.ACTIVE
                    && !view.catalog().isWitness(it.host())
                    && improves.test(replica, it)
                    && mayReceive(it, replica);
            // Another drive of the replica's host comes first, because that changes no share.
            Optional<DriveRecord> target = placement
                    .chooseDrive(replica.host(), volume, allowed)
                    .or(() -> placement.choose(
                            volume,
                            new Placement.Search(Placement.without(volume, replica.host()), null, _ -> true, allowed)));
            if (target.isPresent()) {
                return Optional.of(begin(replica, target.get(), reason.apply(replica)));
            }
        }
        return Optional.empty();
    }

    private CatalogEdit begin(Replica replica, DriveRecord target, String reason) {
        VolumeRecord volume = replica.volume();
        RebalanceMove move = new RebalanceMove(volume.name(), volume.id(), replica.host(), target.host(), reason);
        CatalogEdit edit = new CatalogEdit().put(RebalanceMove.KEY, move);
        if (!move.isWithinHost()) {
            edit.put(placement.move(volume, move.from(), move.to()));
        }
        return pool(move.to()).drives().size() > 1
                ? DriveRequest.addTo(edit, view.catalog(), volume, target, DriveRequest.Cause.REBALANCING)
                : edit;
    }

    /// A replica stays on the host of its guest.
    private boolean mayReceive(DriveRecord target, Replica replica) {
        VolumeRecord volume = replica.volume();
        String host = target.host();
        Pool.Space drive = space(target);
        boolean suitsHost = host.equals(replica.host())
                ? !ReplicaDrive.of(view.catalog(), host, volume).equals(Optional.of(target))
                : !volume.involves(host)
                        && !view.membership(volume).orElseThrow().writers().contains(replica.host())
                        && !VolumeSettings.of(view.catalog(), volume)
                                .movedFrom()
                                .contains(host)
                        && placement.addedNeighbours(volume, replica.host(), host) <= 0;
        return suitsHost
                && !avoided.contains(host)
                && fill(drive, replica.usedBytes()) <= FILL_MAX
                && replica.usedBytes() <= drive.copyBytes();
    }

    private Pool.Space space(DriveRecord drive) {
        return pool(drive.host()).space(Stream.of(drive));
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
