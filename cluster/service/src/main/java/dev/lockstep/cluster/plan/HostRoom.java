package dev.lockstep.cluster.plan;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.pool.Pool;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.ToLongFunction;
import org.jspecify.annotations.Nullable;

/// Computes the sizes of volumes that each host can still accept, from its capacity and the free space that it
/// publishes. It measures nothing. Not thread-safe.
public final class HostRoom {
    /// A pool with less free space is full, whatever its capacity.
    private static final long FREE_BYTES_MIN = 16 << 20;

    /// Stands for the free space of a pool that cannot be measured. A sum over all hosts does not overflow.
    private static final long UNKNOWN_FREE_BYTES = 1L << 50;

    /// The space on those of some drives that work.
    ///
    /// @param emptiest null if none works
    /// @param largestBytes the free space of that drive
    /// @param freeBytes the free space of all
    private record Offer(@Nullable DriveRecord emptiest, long largestBytes, long freeBytes) {}

    private final ClusterView view;
    private final Reachability links;
    private final Map<String, Long> provisionedBytes = new HashMap<>();

    /// The data that the replicas will have which are being placed, by host.
    private final Map<String, Long> plannedBytes = new HashMap<>();

    /// By class and host. Each choice examines every host.
    private final Map<String, Map<String, Offer>> offers = new HashMap<>();

    public HostRoom(ClusterView view) {
        this(view, new Reachability(view));
    }

    HostRoom(ClusterView view, Reachability links) {
        this.view = view;
        this.links = links;
        for (VolumeRecord volume : view.catalog().volumes().values()) {
            volume.hosts().forEach(host -> add(host, volume));
            volume.surplus().forEach(host -> add(host, volume));
        }
    }

    /// Counts a replica on a host.
    void add(String host, VolumeRecord volume) {
        provisionedBytes.merge(host, volume.sizeBytes(), Long::sum);
    }

    /// Counts data that a host has yet to receive towards its [#load].
    void addData(String host, long bytes) {
        plannedBytes.merge(host, bytes, Long::sum);
    }

    /// Returns the sum of the sizes of a host's replicas.
    long provisionedBytes(String host) {
        return provisionedBytes.getOrDefault(host, 0L);
    }

    /// Returns the drives of a host that accept replicas of a class.
    List<DriveRecord> drives(String host, String driveClass) {
        return DriveRecord.of(view.catalog(), host).stream()
                .filter(it -> it.accepts(driveClass))
                .toList();
    }

    /// Returns why a host's drives of a class cannot accept a replica of a size, as a clause that names the host.
    ///
    /// @param isNew whether the size must also fit into the free space of a host without a capacity
    Optional<String> obstacle(HostRecord host, String driveClass, long bytes, boolean isNew) {
        Offer offer = offer(host, driveClass);
        return offer.emptiest() == null
                ? Optional.of("%s has no usable drive%s"
                        .formatted(host.name(), driveClass.isEmpty() ? "" : " of the class " + driveClass))
                : lackOfSpace(host, offer, isNew || host.capacityBytes() > 0 ? bytes : 0);
    }

    /// Returns why a host's replica cannot grow by some bytes on its drive, as a clause that names the host.
    public Optional<String> lackOfSpace(HostRecord host, VolumeRecord volume, long bytes) {
        return lackOfSpace(
                host,
                ReplicaDrive.of(view.catalog(), host.name(), volume)
                        .map(it -> measure(List.of(it)))
                        .orElseGet(() -> offer(
                                host, VolumeSettings.of(view.catalog(), volume).driveClass())),
                bytes);
    }

    private Optional<String> lackOfSpace(HostRecord host, Offer offer, long bytes) {
        long unprovisioned = host.capacityBytes() - provisionedBytes(host.name());
        if (host.capacityBytes() > 0 && bytes > unprovisioned) {
            return Optional.of(
                    "%s has only %d MiB of its capacity left".formatted(host.name(), Math.max(0, unprovisioned) >> 20));
        }
        long needed = Math.max(FREE_BYTES_MIN, host.capacityBytes() > 0 ? 0 : bytes);
        DriveRecord drive = offer.emptiest();
        if (drive == null || offer.largestBytes() >= needed) {
            return Optional.empty();
        }
        String place = drive.path().isEmpty() ? "pool" : "drive " + drive.path();
        return Optional.of(
                offer.largestBytes() == 0
                        ? "the %s of %s is full or nearly full".formatted(place, host.name())
                        : "%s has only %d MiB free in its %s"
                                .formatted(host.name(), offer.largestBytes() >> 20, place));
    }

    private Offer offer(HostRecord host, String driveClass) {
        return offers.computeIfAbsent(driveClass, _ -> new HashMap<>())
                .computeIfAbsent(host.name(), name -> measure(drives(name, driveClass)));
    }

    private Offer measure(List<DriveRecord> drives) {
        ToLongFunction<DriveRecord> free = it -> freeBytes(it).orElse(0L);
        return drives.stream()
                .filter(it -> freeBytes(it).isPresent())
                .max(Comparator.comparingLong(free))
                .map(it -> new Offer(
                        it,
                        free.applyAsLong(it),
                        drives.stream().mapToLong(free).sum()))
                .orElse(new Offer(null, 0, 0));
    }

    /// Returns the size of the largest replica of a new volume that a host could receive now.
    public long roomBytes(HostRecord host, String driveClass) {
        return host.mode() == HostRecord.Mode.ACTIVE && !links.isIsolated(host.name())
                ? room(host, offer(host, driveClass).largestBytes())
                : 0;
    }

    /// Returns how much a host could receive now on its other drives, beyond [#roomBytes].
    public long furtherBytes(HostRecord host, String driveClass) {
        long largest = roomBytes(host, driveClass);
        return largest == 0 ? 0 : room(host, offer(host, driveClass).freeBytes()) - largest;
    }

    /// Returns the size of the largest replica that a host may be able to receive once it is online and active.
    public long eventualRoomBytes(HostRecord host, String driveClass) {
        return room(host, eventualFreeBytes(host, driveClass));
    }

    private long room(HostRecord host, long free) {
        if (free < FREE_BYTES_MIN) {
            return 0;
        }
        return host.capacityBytes() > 0 ? Math.max(0, host.capacityBytes() - provisionedBytes(host.name())) : free;
    }

    private long eventualFreeBytes(HostRecord host, String driveClass) {
        return drives(host.name(), driveClass).stream()
                .mapToLong(it -> freeBytes(it).orElse(UNKNOWN_FREE_BYTES))
                .max()
                .orElse(0);
    }

    /// Returns empty unless the drive works.
    private Optional<Long> freeBytes(DriveRecord drive) {
        return published(view, drive).map(Pool.Space::freeBytes);
    }

    /// Whether a host has a drive of a class that is not full, once it is online.
    boolean hasDrive(HostRecord host, String driveClass) {
        return eventualFreeBytes(host, driveClass) >= FREE_BYTES_MIN;
    }

    /// Returns empty unless the drive works. A presence without drives offers the free space of the whole pool.
    static Optional<Pool.Space> published(ClusterView view, DriveRecord drive) {
        return Optional.ofNullable(view.online().get(drive.host()))
                .filter(it -> it.poolFault() == null)
                .flatMap(host -> host.drives().isEmpty()
                        ? Optional.of(new Pool.Space(0, host.freeBytes()))
                        : Optional.ofNullable(host.drives().get(drive.id()))
                                .filter(it -> it.state().isUsable())
                                .map(it -> new Pool.Space(it.totalBytes(), it.freeBytes())));
    }

    /// Returns the ratio of provisioned to available space on a host that has received a replica of a size.
    double load(HostRecord host, String driveClass, long bytes) {
        long available = host.capacityBytes() > 0
                ? host.capacityBytes()
                : Math.max(1, offer(host, driveClass).freeBytes() - plannedBytes.getOrDefault(host.name(), 0L));
        return ((double) provisionedBytes(host.name()) + bytes) / available;
    }
}
