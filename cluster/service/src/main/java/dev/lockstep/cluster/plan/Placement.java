package dev.lockstep.cluster.plan;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.DriveRequest;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.plan.DriveRanking.Slot;
import dev.lockstep.colo.machine.Membership;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.BiFunction;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Ranks the places for a replica, each of which is a drive of a host, by zone, drive class and measured space. It
/// counts its own choices, so it serves one edit of the catalog. Not thread-safe.
///
/// A replica needs free space for its data. Its size counts only against a host's capacity, and for a new, empty
/// volume.
///
/// The order of the hosts depends on the view, so the planner and a replica's own host agree on which of them acts.
public final class Placement {
    /// The multiplier of Fibonacci hashing.
    private static final long GOLDEN_RATIO = 0x9e3779b97f4a7c15L;

    /// Why a host suits a replica, the best first.
    private enum Affinity {
        /// The replica is there, beside its guest.
        GUEST_HAS_IT,
        /// A surplus replica needs only a partial resync.
        SURPLUS,
        GUEST,
        NONE,
        /// The replica is there. The fault that it leaves may be that of the host.
        HAS_IT
    }

    /// A host with those of its drives that may take a replica, and the best of them by what it publishes.
    private record Candidate(HostRecord host, List<DriveRecord> drives, Slot best) {}

    /// What is asked of the place for a replica.
    ///
    /// @param staying the hosts whose zones it should avoid
    /// @param own the host that has the replica, whose other drives count too; null if they do not
    /// @param ready whether a further host can begin the copy now
    /// @param allowed a condition on the drive, which should not be expensive
    record Search(
            Collection<String> staying,
            @Nullable String own,
            Predicate<String> ready,
            Predicate<DriveRecord> allowed) {}

    private final ClusterView view;
    private final Reachability links;
    private final DriveRanking ranking;
    private final HostRoom room;
    private final Map<String, String> zones = new HashMap<>();

    /// The drive classes that have been read or assumed, by the ID of their volume.
    private final Map<String, String> classes = new HashMap<>();

    private BiFunction<String, VolumeRecord, Optional<String>> lackOfRoom = (_, _) -> Optional.empty();

    private Set<String> suspects = Set.of();
    private boolean isNew;

    /// Creates a placement that knows only the space that the hosts publish.
    public Placement(ClusterView view) {
        this(view, SpaceGauge.NONE);
    }

    public Placement(ClusterView view, SpaceGauge gauge) {
        this.view = view;
        ranking = new DriveRanking(view, gauge);
        links = new Reachability(view);
        room = new HostRoom(view, links);
        view.catalog().hosts().forEach((name, host) -> zones.put(name, host.zone()));
    }

    /// Sets a further obstacle: why a host's pool cannot take the data of a volume.
    public void avoid(BiFunction<String, VolumeRecord, Optional<String>> obstacle) {
        lackOfRoom = obstacle;
    }

    /// Places new, empty volumes, whose whole size must fit.
    public void assumeNew() {
        isNew = true;
    }

    /// Counts the data that the replicas of a planned volume will receive, so that the next ones prefer other hosts.
    public void addData(VolumeRecord volume, long bytes) {
        volume.hosts().forEach(host -> room.addData(host, bytes));
    }

    /// Sets the hosts on which replicas have failed recently. Other hosts come first.
    public void distrust(Set<String> hosts) {
        suspects = hosts;
    }

    /// Places a volume as if it had a drive class, and rejects a class that too few hosts have.
    ///
    /// @param driveClass empty for any drive
    /// @throws IllegalArgumentException if the class is rejected
    public void assumeClass(VolumeRecord volume, String driveClass) {
        classes.put(volume.id(), driveClass);
        if (driveClass.isEmpty()) {
            return;
        }
        long hosts = view.catalog().storageHosts().stream()
                .filter(it -> !room.drives(it.name(), driveClass).isEmpty())
                .count();
        if (hosts < volume.replicas()) {
            throw new IllegalArgumentException(
                    "drives of the class %s are on %d of the hosts, and the replicas need %d; see `lockstep cluster drive list`, and add drives, %s"
                            .formatted(
                                    Names.quote(driveClass),
                                    hosts,
                                    volume.replicas(),
                                    hosts == 0 ? "or choose another class" : "or pass a lower --replicas"));
        }
    }

    private String classOf(VolumeRecord volume) {
        return classes.computeIfAbsent(
                volume.id(), _ -> VolumeSettings.of(view.catalog(), volume).driveClass());
    }

    /// Returns the drives of a host that accept a replica of a volume.
    List<DriveRecord> drives(String host, VolumeRecord volume) {
        return room.drives(host, classOf(volume));
    }

    /// Whether a replica of a volume has yet to leave its drive, or is changing its drive.
    public static boolean isMisplaced(Catalog catalog, String host, VolumeRecord volume) {
        return DriveRequest.isLeaving(catalog, host, volume) || ReplicaDrive.isMoving(catalog, host, volume);
    }

    /// Returns the sum of the sizes of a host's replicas.
    public long provisionedBytes(String host) {
        return room.provisionedBytes(host);
    }

    /// Returns why a host cannot receive a replica of a volume, as a clause that names it.
    public Optional<String> obstacle(HostRecord host, VolumeRecord volume) {
        return hostObstacle(host, volume)
                .or(() -> lackOfRoom(targets(host.name(), volume), volume))
                .or(() -> roomObstacle(host, volume));
    }

    /// Returns why a drive cannot receive a replica of a volume, whatever applies to its host.
    public Optional<String> obstacle(DriveRecord drive, VolumeRecord volume) {
        String name = "the drive %s of %s".formatted(drive.path(), drive.host());
        if (!drive.accepts(classOf(volume))) {
            return Optional.of(name + (drive.removing() ? " is being removed" : " lacks the class " + classOf(volume)));
        }
        return ranking.measure(List.of(drive), volume).isEmpty()
                ? Optional.of(name + " does not work")
                : lackOfRoom(List.of(drive), volume);
    }

    /// Whether a replica of a volume fits on a host, as far as that is known.
    public boolean fitsOn(String host, VolumeRecord volume) {
        return lackOfRoom(targets(host, volume), volume).isEmpty();
    }

    private Optional<String> lackOfRoom(List<DriveRecord> drives, VolumeRecord volume) {
        return ranking.measure(drives, volume).stream()
                .findFirst()
                .filter(it -> !it.fits())
                .map(Slot::lackOfSpace);
    }

    /// Returns the drives on which a further host could store a replica. A surplus replica stays on its drive.
    private List<DriveRecord> targets(String host, VolumeRecord volume) {
        return volume.involves(host)
                ? ReplicaDrive.of(view.catalog(), host, volume)
                        .filter(it -> it.accepts(classOf(volume)))
                        .map(List::of)
                        .orElseGet(() -> drives(host, volume))
                : drives(host, volume);
    }

    /// Returns the obstacle that does not depend on space.
    private Optional<String> hostObstacle(HostRecord host, VolumeRecord volume) {
        if (host.isWitness()) {
            return Optional.of(host.name() + " is a witness");
        }
        if (host.mode() != HostRecord.Mode.ACTIVE) {
            return Optional.of(host.name() + " is " + host.mode());
        }
        if (!view.online().containsKey(host.name())) {
            return Optional.of(host.name() + " is offline or cut off from etcd");
        }
        if (!view.isWorking(host.name(), volume)) {
            return Optional.of(host.name() + " has a failed pool or replica");
        }
        if (links.isIsolated(host.name())) {
            return Optional.of(host.name() + " is unreachable");
        }
        // A new volume needs one host that reaches all others, to become its primary.
        List<String> sources =
                view.membership(volume).map(it -> List.of(it.primary())).orElse(volume.hosts());
        if (!sources.isEmpty() && links.cutFrom(host.name()).containsAll(sources)) {
            return Optional.of("%s has no link to %s".formatted(host.name(), String.join(" or ", sources)));
        }
        return Optional.empty();
    }

    /// Returns the lack of space that needs no measurement.
    private Optional<String> roomObstacle(HostRecord host, VolumeRecord volume) {
        return room.obstacle(host, classOf(volume), volume.involves(host.name()) ? 0 : volume.sizeBytes(), isNew)
                .or(() -> lackOfRoom.apply(host.name(), volume));
    }

    /// Whether the cluster has hosts for all replicas of a volume, if those that are away or drained return.
    public boolean canComplete(VolumeRecord volume) {
        return view.catalog().presentHosts().stream()
                        .filter(it -> canHave(it, volume))
                        .count()
                >= volume.replicas();
    }

    private boolean canHave(HostRecord host, VolumeRecord volume) {
        String driveClass = classOf(volume);
        if (volume.hosts().contains(host.name())) {
            return ReplicaDrive.of(view.catalog(), host.name(), volume).stream().allMatch(it -> it.accepts(driveClass))
                    || (room.hasDrive(host, driveClass) && fitsOn(host.name(), volume));
        }
        return room.eventualRoomBytes(host, driveClass) >= (isNew || host.capacityBytes() > 0 ? volume.sizeBytes() : 1)
                && lackOfRoom.apply(host.name(), volume).isEmpty()
                && fitsOn(host.name(), volume);
    }

    /// Describes why the hosts without a replica of a volume cannot receive one.
    public String obstacles(VolumeRecord volume) {
        List<String> reasons = view.catalog().hosts().values().stream()
                .filter(host -> host.mode() != HostRecord.Mode.REMOVED
                        && !volume.hosts().contains(host.name()))
                .flatMap(host -> obstacle(host, volume).stream())
                .limit(VolumeRecord.REPLICAS_MAX)
                .toList();
        return reasons.isEmpty() ? "the cluster has no further host" : String.join(", ", reasons);
    }

    /// Describes why the other drives of a host cannot receive its replica of a volume.
    public String driveObstacles(String host, VolumeRecord volume) {
        Optional<DriveRecord> current = ReplicaDrive.of(view.catalog(), host, volume);
        List<String> reasons = DriveRecord.of(view.catalog(), host).stream()
                .filter(it -> !current.equals(Optional.of(it)))
                .flatMap(it -> obstacle(it, volume).stream())
                .toList();
        return reasons.isEmpty() ? "no other drive" : String.join(", ", reasons);
    }

    /// Returns the best further host for a volume, without counting it.
    ///
    /// @param staying the hosts whose zones the new replica should avoid
    public Optional<String> choose(VolumeRecord volume, Collection<String> staying) {
        return choose(volume, new Search(staying, null, _ -> true, _ -> true)).map(DriveRecord::host);
    }

    /// Returns the best other place for a host's replica, which may be another drive of that host.
    ///
    /// @param allowed a condition on the drives of that host
    public Optional<DriveRecord> chooseFor(VolumeRecord volume, String host, Predicate<DriveRecord> allowed) {
        // For a working replica, the planner also avoids the zones of those that are away.
        List<String> staying = without(volume, host).stream()
                .filter(it -> view.isWorking(host, volume) || view.isWorking(it, volume))
                .toList();
        return choose(
                volume, new Search(staying, host, _ -> true, it -> !it.host().equals(host) || allowed.test(it)));
    }

    /// Returns the best place on which a replica fits. The result is empty if that is on a host that is not ready,
    /// because a replica should not share a zone or use a failing drive needlessly.
    Optional<DriveRecord> choose(VolumeRecord volume, Search search) {
        Predicate<String> isOwn = it -> it.equals(search.own());
        Predicate<String> ready = isOwn.or(search.ready());
        // The groups are rated one by one, which saves measurements.
        Map<Long, Map<HostRecord, List<DriveRecord>>> byNeighbours = new TreeMap<>();
        for (HostRecord host : view.catalog().hosts().values()) {
            String name = host.name();
            if (isOwn.test(name) || !volume.hosts().contains(name)) {
                List<DriveRecord> drives = (isOwn.test(name) ? alternatives(name, volume) : targets(name, volume))
                        .stream().filter(search.allowed()).toList();
                if (!drives.isEmpty()
                        && (isOwn.test(name)
                                || hostObstacle(host, volume)
                                        .or(() -> roomObstacle(host, volume))
                                        .isEmpty())) {
                    byNeighbours
                            .computeIfAbsent(neighbours(name, search.staying()), _ -> new LinkedHashMap<>())
                            .put(host, drives);
                }
            }
        }
        Comparator<Candidate> order = Comparator.<Candidate, Boolean>comparing(
                        it -> it.best().failing())
                .thenComparing(it -> it.best().fullness())
                .thenComparing(it -> !isOwn.test(it.host().name())
                        && suspects.contains(it.host().name()))
                .thenComparing(it -> !ready.test(it.host().name()))
                .thenComparing(it ->
                        affinity(it.host().name(), volume, isOwn.test(it.host().name())))
                .thenComparingDouble(it -> room.load(it.host(), classOf(volume), volume.sizeBytes()))
                .thenComparingLong(it -> scatter(it.host().name(), volume));
        for (Map<HostRecord, List<DriveRecord>> group : byNeighbours.values()) {
            if (group.keySet().stream().map(HostRecord::name).noneMatch(ready)) {
                break;
            }
            List<Candidate> left = new ArrayList<>();
            group.forEach((host, drives) ->
                    ranking.estimate(drives, volume).ifPresent(best -> left.add(new Candidate(host, drives, best))));
            while (!left.isEmpty()) {
                Candidate next = Collections.min(left, order);
                Optional<DriveRecord> drive = best(next.drives(), volume).map(Slot::drive);
                if (drive.isPresent()) {
                    return drive.filter(it -> ready.test(it.host()));
                }
                left.remove(next);
            }
        }
        return Optional.empty();
    }

    private Affinity affinity(String host, VolumeRecord volume, boolean isOwn) {
        if (isOwn) {
            return view.membership(volume).flatMap(Locality::guestHost).equals(Optional.of(host))
                    ? Affinity.GUEST_HAS_IT
                    : Affinity.HAS_IT;
        }
        if (volume.involves(host)) {
            return Affinity.SURPLUS;
        }
        return Locality.wantsReplica(view, host, volume) ? Affinity.GUEST : Affinity.NONE;
    }

    private Optional<Slot> best(List<DriveRecord> drives, VolumeRecord volume) {
        return ranking.measure(drives, volume).stream().findFirst().filter(Slot::fits);
    }

    /// Returns the drives of a host that accept its replica of a volume, apart from the one that has it.
    private List<DriveRecord> alternatives(String host, VolumeRecord volume) {
        Optional<DriveRecord> current = ReplicaDrive.of(view.catalog(), host, volume);
        return drives(host, volume).stream()
                .filter(it -> !current.equals(Optional.of(it)))
                .toList();
    }

    /// Returns the other drives of a host on which its replica of a volume fits, the best first.
    List<Slot> otherDrives(String host, VolumeRecord volume) {
        return ranking.measure(alternatives(host, volume), volume).stream()
                .filter(Slot::fits)
                .toList();
    }

    /// Returns the best of the allowed drives of one host on which a replica of a volume fits.
    public Optional<DriveRecord> chooseDrive(String host, VolumeRecord volume, Predicate<DriveRecord> allowed) {
        return best(drives(host, volume).stream().filter(allowed).toList(), volume)
                .map(Slot::drive);
    }

    /// Returns a volume with a further host, and counts that replica.
    public VolumeRecord add(VolumeRecord volume, String host) {
        if (!volume.involves(host)) {
            room.add(host, volume);
        }
        best(targets(host, volume), volume).ifPresent(ranking::add);
        return volume.withHosts(
                Stream.concat(volume.hosts().stream(), Stream.of(host)).toList());
    }

    /// Returns a volume whose replica on one host moves to another, and counts the new replica.
    public VolumeRecord move(VolumeRecord volume, String from, String to) {
        return add(volume.withHosts(without(volume, from)), to);
    }

    /// Returns how many more pairs of a volume's replicas share a zone after a move.
    long addedNeighbours(VolumeRecord volume, String from, String to) {
        return neighbours(to, without(volume, from)) - neighbours(from, volume.hosts());
    }

    static List<String> without(VolumeRecord volume, String host) {
        return volume.hosts().stream().filter(it -> !it.equals(host)).toList();
    }

    /// Returns a volume with as many of its missing hosts as can be found.
    public VolumeRecord fill(VolumeRecord volume) {
        Optional<String> next =
                volume.hosts().size() < volume.replicas() ? choose(volume, volume.hosts()) : Optional.empty();
        return next.map(host -> fill(add(volume, host))).orElse(volume);
    }

    /// Returns a new volume with its hosts in the order of their numbers of primaries, so that the roles spread.
    /// Hosts with broken links come last.
    public VolumeRecord spreadPrimary(VolumeRecord volume) {
        Map<String, Long> primaries = view.catalog().volumes().values().stream()
                .flatMap(it ->
                        view
                                .membership(it)
                                .map(Membership::primary)
                                .or(() -> it.hosts().stream().findFirst())
                                .stream())
                .collect(Collectors.groupingBy(host -> host, Collectors.counting()));
        return volume.withHosts(volume.hosts().stream()
                .sorted(Comparator.<String>comparingInt(
                                host -> links.cutFrom(host).size())
                        .thenComparing(host -> primaries.getOrDefault(host, 0L)))
                .toList());
    }

    /// Returns how many of the `others` are in the same zone as a host.
    public long neighbours(String host, Collection<String> others) {
        String zone = zone(host);
        long count = 0;
        // A stream would take a third of the time of a choice.
        for (String other : others) {
            if (!zone.isEmpty() && !other.equals(host) && zone(other).equals(zone)) {
                count++;
            }
        }
        return count;
    }

    /// Orders hosts differently for each volume. The partners of a host then vary, and all share its rebuilds.
    static long scatter(String host, VolumeRecord volume) {
        long hash = (((long) host.hashCode() << Integer.SIZE) + volume.id().hashCode()) * GOLDEN_RATIO;
        return (hash ^ (hash >>> Integer.SIZE)) * GOLDEN_RATIO;
    }

    private String zone(String host) {
        return zones.getOrDefault(host, "");
    }
}
