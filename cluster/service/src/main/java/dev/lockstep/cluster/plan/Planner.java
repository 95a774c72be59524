package dev.lockstep.cluster.plan;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.DriveRequest;
import dev.lockstep.cluster.catalog.Presence;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.colo.machine.Membership;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.function.Predicate;
import java.util.function.ToLongFunction;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Computes the next edit of the catalog: it replaces replicas that are gone, follows the requested numbers, and
/// moves replicas off the drives that they must leave.
///
/// Volumes with the fewest copies come first, and of those the ones with the most data, because small ones fit into
/// what they leave. A volume has one new replica at a time, and a host sends or receives at most `rebuildsPerHost`. A
/// host that is gone stays in a volume until a replacement is found. If the best place for a replica is another drive
/// of its host, the planner leaves the replica to that host.
public final class Planner {
    private final ClusterView view;
    private final Set<String> lost;
    private final Placement placement;
    private final CatalogEdit edit = new CatalogEdit();

    /// How many copies each host sends or receives.
    private final Map<String, Integer> copying = new HashMap<>();

    /// The IDs of the volumes for which a host has been given its time to change the drive.
    private Set<String> overdue = Set.of();

    /// The hosts to which a replica has been left, by the volume's ID.
    private final Map<String, String> left = new HashMap<>();

    /// The result of one run.
    ///
    /// @param edit empty if there is nothing to do now
    /// @param awaited the IDs of the volumes of which a replica is best off on another drive of its host, while
    ///     that host is not moving any replica
    public record Plan(CatalogEdit edit, Set<String> awaited) {}

    private Planner(ClusterView view, Set<String> lost) {
        this(view, lost, new Placement(view));
    }

    /// Creates a planner that explains a [#delay]. See [#plan] for the parameters.
    public Planner(ClusterView view, Set<String> lost, Placement placement) {
        this.view = view;
        this.lost = lost;
        this.placement = placement;
        for (VolumeRecord volume : view.catalog().volumes().values()) {
            for (String target : targets(volume)) {
                countCopy(volume, view.membership(volume).orElseThrow().primary(), target);
            }
        }
    }

    /// Returns the next edit.
    ///
    /// @param lost the hosts that have been offline, isolated or without a pool for `replace-after`
    /// @param placement a new one for this view
    /// @param overdue the volumes that have been [Plan#awaited] for too long, so that the next best host is chosen
    /// @param dataBytes the space that a replica of a volume takes
    public static Plan plan(
            ClusterView view,
            Set<String> lost,
            Placement placement,
            Set<String> overdue,
            ToLongFunction<VolumeRecord> dataBytes) {
        if (!view.isCurrent()) {
            return new Plan(new CatalogEdit(), Set.of());
        }
        Planner planner = new Planner(view, lost, placement);
        planner.overdue = overdue;
        CatalogEdit edit = planner.plan(dataBytes);
        Set<String> idle = new HashSet<>(planner.left.values());
        idle.removeIf(planner::isChangingDrives);
        planner.left.values().retainAll(idle);
        return new Plan(edit, Set.copyOf(planner.left.keySet()));
    }

    private boolean isChangingDrives(String host) {
        return view.catalog().volumes().values().stream()
                .anyMatch(it -> it.hosts().contains(host) && isChangingDrive(host, it));
    }

    private boolean isChangingDrive(String host, VolumeRecord volume) {
        return ReplicaDrive.isMoving(view.catalog(), host, volume) && view.isWorking(host, volume);
    }

    /// Returns the edit that moves a replica to the host of a volume's guest, which is empty if [Locality] does not
    /// allow that. Rebuilds come first, so it is also empty while the host or the primary takes part in a copy.
    public static CatalogEdit attract(ClusterView view, String host, VolumeRecord volume) {
        Planner planner = new Planner(view, Set.of());
        Catalog catalog = view.catalog();
        return catalog.current(volume)
                .filter(_ -> view.isCurrent() && !planner.copying.containsKey(host))
                .flatMap(it -> Locality.moveTo(view, planner.placement, host, it))
                .filter(it -> !planner.copying.containsKey(
                        view.membership(it).orElseThrow().primary()))
                .map(it ->
                        VolumeSettings.of(catalog, it).withPlacedFor("").addTo(new CatalogEdit().put(it), catalog, it))
                .orElseGet(CatalogEdit::new);
    }

    /// What becomes of the replicas on a host once it is lost, if nothing else changes.
    ///
    /// @param rebuildable how many are rebuilt on other hosts
    /// @param obstacles for each other one, why it is not
    public record Forecast(int rebuildable, List<String> obstacles) {}

    /// Returns the forecast for each host that is away. It disregards `rebuildsPerHost`, which only delays a copy.
    ///
    /// @param away in the order in which they become lost, and take the spare hosts
    public static Map<String, Forecast> forecast(ClusterView view, List<String> away, SpaceGauge gauge) {
        Planner planner = new Planner(view, Set.copyOf(away), new Placement(view, gauge));
        List<VolumeRecord> volumes = new ArrayList<>(view.catalog().volumes().values());
        volumes.sort(Comparator.comparingLong(planner::copies));
        Map<String, Forecast> forecasts = new HashMap<>();
        away.forEach(host -> forecasts.put(host, planner.replaceAll(host, volumes)));
        return forecasts;
    }

    /// Adds a replacement for a host to each volume in the list that needs one and can have one.
    private Forecast replaceAll(String host, List<VolumeRecord> volumes) {
        int rebuildable = 0;
        List<String> obstacles = new ArrayList<>();
        for (int index = 0; index < volumes.size(); index++) {
            VolumeRecord volume = volumes.get(index);
            List<String> staying = staying(volume);
            if (volume.origin() != null || !volume.hosts().contains(host) || staying.size() >= volume.replicas()) {
                continue;
            }
            Optional<String> target = placement.choose(volume, staying);
            if (target.isEmpty()) {
                obstacles.add(placement.obstacles(volume));
            } else if (view.membership(volume)
                    .filter(it -> view.isWorking(it.primary(), volume))
                    .isEmpty()) {
                obstacles.add("the volume %s has no primary to copy from".formatted(volume.name()));
            } else {
                volumes.set(index, placement.add(volume, target.get()));
                rebuildable++;
            }
        }
        return new Forecast(rebuildable, obstacles);
    }

    /// Returns the seconds until a host counts as lost; 0 if it does.
    ///
    /// @param awaySeconds for how long [#isAway] has applied without a break
    public static long secondsUntilLost(ClusterView view, long awaySeconds) {
        return Math.max(0, view.catalog().settings().replaceAfterSeconds() - awaySeconds);
    }

    /// Whether a host is receiving its first copy of a volume, other than by [Rebalancing].
    static boolean isCopying(ClusterView view) {
        Planner planner = new Planner(view, Set.of());
        return view.catalog().volumes().values().stream()
                .anyMatch(it -> !planner.targets(it).isEmpty() && !RebalanceMove.concerns(view.catalog(), it));
    }

    /// Returns the test for a host that counts as lost if it stays so for `replace-after`.
    public static Predicate<String> isAway(ClusterView view) {
        Reachability links = new Reachability(view);
        return host -> {
            Presence presence = view.online().get(host);
            return view.isCurrent()
                    && !view.isRemoved(host)
                    && (presence == null || presence.poolFault() != null || links.isIsolated(host));
        };
    }

    private CatalogEdit plan(ToLongFunction<VolumeRecord> dataBytes) {
        boolean hasDrives = !view.catalog().entries(DriveRecord.PREFIX).isEmpty();
        view.catalog().volumes().values().stream()
                .filter(volume -> volume.origin() != null
                        || volume.hosts().size() != volume.replicas()
                        || !volume.surplus().isEmpty()
                        || staying(volume).size() != volume.replicas()
                        || (hasDrives && leaving(volume).isPresent()))
                .sorted(Comparator.comparingLong(this::copies).thenComparingLong(it -> -dataBytes.applyAsLong(it)))
                .takeWhile(_ -> hasRoom())
                .forEach(this::plan);
        for (VolumeRecord tombstone : view.catalog().tombstones().values()) {
            VolumeRecord next = withoutRemovedHosts(tombstone);
            if (hasRoom() && !next.equals(tombstone)) {
                edit.putTombstone(next);
            }
        }
        return edit;
    }

    /// Whether the edit can take another volume, which may need three keys.
    private boolean hasRoom() {
        return edit.changes().size() + 3 <= CatalogEdit.KEYS_MAX;
    }

    private void plan(VolumeRecord volume) {
        VolumeRecord.Origin origin = volume.origin();
        if (origin != null) {
            if (lost.contains(origin.host()) || view.isRemoved(origin.host())) {
                edit.delete(view.catalog(), volume);
            }
            return;
        }
        VolumeRecord next = withoutRemovedHosts(view.membership(volume)
                .map(it -> relocate(shrink(extend(volume, it), it), it))
                .orElse(volume));
        if (!next.equals(volume)) {
            edit.put(next);
        }
    }

    /// Adds a host if the volume needs one, and a copy can begin.
    private VolumeRecord extend(VolumeRecord volume, Membership membership) {
        List<String> staying = staying(volume);
        String source = membership.primary();
        if (staying.size() >= volume.replicas()
                || !targets(volume).isEmpty()
                || !view.isOnline(source)
                || !mayCopy(source)) {
            return volume;
        }
        String own = volume.hosts().stream()
                .filter(host -> isGone(host, volume)
                        && view.hasDriveFault(host, volume)
                        && !lost.contains(host)
                        && !view.isVacated(host))
                .findFirst()
                .orElse(null);
        Optional<String> target = chooseHost(volume, staying, own, _ -> true);
        target.ifPresent(host -> countCopy(volume, source, host));
        return target.map(host -> placement.add(volume, host)).orElse(volume);
    }

    /// Returns the copies behind which a missing replica of a volume is queued; empty if none is missing, or it is not
    /// queued.
    public Optional<String> delay(VolumeRecord volume) {
        List<String> staying = staying(volume);
        if (volume.origin() != null || staying.size() >= volume.replicas()) {
            return Optional.empty();
        }
        if (!targets(volume).isEmpty()) {
            return Optional.of(
                    "the copy to %s comes first".formatted(targets(volume).getFirst()));
        }
        return placement.choose(volume, staying).stream()
                .flatMap(target -> view.membership(volume).stream().flatMap(it -> Stream.of(it.primary(), target)))
                .filter(host -> !mayCopy(host))
                .findFirst()
                .map(host -> "%s already sends or receives %d copies".formatted(host, copying.get(host)));
    }

    /// Returns the further host that has the best place for a replica; empty if there is none, or it has to wait.
    ///
    /// @param own the host that could put the replica on another of its drives; null if there is none
    private Optional<String> chooseHost(
            VolumeRecord volume, List<String> staying, @Nullable String own, Predicate<String> allowed) {
        Predicate<String> ready = host -> mayCopy(host) && !lost.contains(host) && allowed.test(host);
        // A replica's own host acts by itself, so its drives need no measurement unless there is an alternative.
        Optional<String> further = placement
                .choose(volume, new Placement.Search(staying, null, ready, _ -> true))
                .map(DriveRecord::host);
        if (own == null || further.isEmpty()) {
            return further;
        }
        if (DriveRequest.of(view.catalog(), own, volume).isEmpty()
                && placement
                        .choose(volume, new Placement.Search(staying, own, ready, _ -> true))
                        .filter(it -> it.host().equals(own))
                        .isEmpty()) {
            return further;
        }
        // One replica of a volume changes its drive at a time, so the host may only be waiting for its turn.
        if (volume.hosts().stream().anyMatch(it -> !it.equals(own) && isChangingDrive(it, volume))
                && view.isWorking(own, volume)) {
            return Optional.empty();
        }
        left.put(volume.id(), own);
        return further.filter(_ -> overdue.contains(volume.id()));
    }

    /// Moves a replica that must leave its drive to another host, if that has the best place for it.
    private VolumeRecord relocate(VolumeRecord volume, Membership membership) {
        String from = leaving(volume).orElse(null);
        String source = membership.primary();
        if (from == null
                || staying(volume).size() < volume.replicas()
                || !targets(volume).isEmpty()
                || view.differingBytes(volume) > 0
                || !view.isWorking(source, volume)
                || !mayCopy(source)) {
            return volume;
        }
        // A host that has just given up such a replica must delete it before it receives another.
        Optional<String> target = chooseHost(
                volume,
                Placement.without(volume, from),
                from,
                host -> !ReplicaDrive.mustLeave(view.catalog(), host, volume));
        target.ifPresent(host -> countCopy(volume, source, host));
        return target.map(host -> placement.move(volume, from, host)).orElse(volume);
    }

    /// Returns a host whose replica must leave its drive. One that has another drive for it comes first, because it
    /// is then the spare host for the next.
    private Optional<String> leaving(VolumeRecord volume) {
        Catalog catalog = view.catalog();
        return volume.hosts().stream()
                .filter(it ->
                        ReplicaDrive.mustLeave(catalog, it, volume) && !ReplicaDrive.isMoving(catalog, it, volume))
                .min(Comparator.comparing(it -> placement.drives(it, volume).isEmpty()));
    }

    /// Leaves the least useful hosts until the volume has no more than requested.
    private VolumeRecord shrink(VolumeRecord volume, Membership membership) {
        List<String> hosts = new ArrayList<>(volume.hosts());
        while (hosts.size() > volume.replicas()) {
            hosts.remove(Collections.min(
                    hosts,
                    Comparator.<String, Boolean>comparing(host -> !isGone(host, volume))
                            .thenComparing(view::isOnline)
                            .thenComparing(membership.inSync()::contains)
                            .thenComparing(host -> !ReplicaDrive.mustLeave(view.catalog(), host, volume))
                            .thenComparingLong(host -> -placement.neighbours(host, hosts))
                            .thenComparing(membership.writers()::contains)
                            .thenComparing(membership.primary()::equals)
                            .thenComparingLong(host -> -placement.provisionedBytes(host))));
        }
        return volume.withHosts(hosts);
    }

    private VolumeRecord withoutRemovedHosts(VolumeRecord volume) {
        VolumeRecord next = volume.withHosts(
                volume.hosts().stream().filter(host -> !view.isRemoved(host)).toList());
        for (String host : next.surplus()) {
            next = view.isRemoved(host) ? next.withoutSurplus(host) : next;
        }
        return next;
    }

    private List<String> staying(VolumeRecord volume) {
        return volume.hosts().stream().filter(host -> !isGone(host, volume)).toList();
    }

    private boolean isGone(String host, VolumeRecord volume) {
        Presence presence = view.online().get(host);
        return lost.contains(host)
                || view.isRemoved(host)
                || view.isVacated(host)
                || (presence != null && presence.failedVolumes().contains(volume.id()));
    }

    /// Returns the hosts that are receiving their first copy of a volume from a primary that is online.
    private List<String> targets(VolumeRecord volume) {
        return view.membership(volume)
                .filter(it -> volume.origin() == null && view.isOnline(it.primary()))
                .map(it -> volume.hosts().stream()
                        .filter(host ->
                                it.newcomers().contains(host) || it.member(host).isEmpty())
                        .filter(host -> view.isOnline(host) && !isGone(host, volume))
                        .toList())
                .orElse(List.of());
    }

    private long copies(VolumeRecord volume) {
        return view.membership(volume).stream()
                .flatMap(it -> it.inSync().stream())
                .filter(view::isOnline)
                .count();
    }

    private boolean mayCopy(String host) {
        return copying.getOrDefault(host, 0) < view.catalog().settings().rebuildsPerHost();
    }

    /// A copy from a failed replica may never begin, and must not keep the target from receiving others.
    private void countCopy(VolumeRecord volume, String source, String target) {
        if (volume.involves(source)) {
            copying.merge(source, 1, Integer::sum);
            if (view.isWorking(source, volume)) {
                copying.merge(target, 1, Integer::sum);
            }
        }
    }
}
