package dev.lockstep.cluster.host;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.DriveRequest;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.plan.SpaceGauge;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.colo.machine.Membership;
import java.io.IOException;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.function.Predicate;
import java.util.stream.Collectors;

/// Measures what [SpaceCheck#requireReplica] would, when a placement first needs it. It keeps the results, so it serves
/// one decision. Not thread-safe.
public final class SpaceMeter implements SpaceGauge {
    /// A status may have thousands of volumes that lack a host.
    private static final int STATUS_VOLUMES_MAX = 32;

    /// What a copy has yet to write to a drive.
    ///
    /// @param drive the drive's ID; empty if its host has yet to choose, so that it counts for each
    private record Claim(String volumeId, String drive, long bytes) {}

    /// @param expectedBytes what the host's [ExpectedWrites] have yet to allocate, by the volume's ID
    private record Measured(Map<String, Pool.Space> drives, Map<String, Long> expectedBytes) {}

    /// Decides on a change of the catalog that depends on measured space. It may be called several times.
    @FunctionalInterface
    public interface Decision {
        /// Returns the edit, which may be empty.
        ///
        /// @throws IOException to reject the change
        CatalogEdit decide(ClusterView view, SpaceGauge gauge) throws IOException;
    }

    private final LocalHost local;
    private final int volumesMax;
    private ClusterView view;

    /// By host, for [#view].
    private final Map<String, List<Claim>> claimsByHost = new HashMap<>();

    /// By host.
    private final Map<String, Measured> hosts = new HashMap<>();

    /// By the volume's ID and the host.
    private final Map<String, Map<String, ReplicaSpace.Usage>> replicas = new HashMap<>();

    /// The hosts that have not responded, and are not asked again.
    private final Set<String> silent = new HashSet<>();

    public SpaceMeter(LocalHost local) {
        this(local, Integer.MAX_VALUE);
    }

    private SpaceMeter(LocalHost local, int volumesMax) {
        this.local = local;
        this.volumesMax = volumesMax;
        view = local.view();
    }

    /// Returns a meter that measures a limited number of volumes, and asks only some hosts.
    public static SpaceMeter forStatus(LocalHost local, Predicate<String> responding) {
        SpaceMeter meter = new SpaceMeter(local, STATUS_VOLUMES_MAX);
        meter.silent.addAll(meter.view.catalog().presentNames(responding.negate()));
        return meter;
    }

    /// Applies a decision to the catalog, and returns a view that has it. A trial run measures first, because a host's
    /// transactions wait for each other.
    public static ClusterView update(LocalHost local, Decision decision) throws IOException, InterruptedException {
        ClusterView first = local.store().refresh();
        SpaceMeter meter = new SpaceMeter(local);
        try {
            if (first.isCurrent()) {
                CatalogEdit _ = decision.decide(first, meter.at(first));
            }
        } catch (IOException _) {
            // Only the transaction rejects the change.
        }
        return local.store().update(latest -> decision.decide(latest, meter.at(latest)));
    }

    /// Keeps the measurements, and counts the copies of a newer view from now on. Returns this meter.
    public SpaceMeter at(ClusterView latest) {
        view = latest;
        claimsByHost.clear();
        return this;
    }

    /// Returns how many volumes have been measured.
    public int measuredVolumes() {
        return replicas.size();
    }

    @Override
    public Optional<Pool.Space> space(DriveRecord drive, VolumeRecord volume) {
        Measured host = hosts.computeIfAbsent(drive.host(), this::measure);
        if (host.drives().isEmpty()) {
            return Optional.empty();
        }
        long claimed = claimsByHost.computeIfAbsent(drive.host(), it -> claims(it, host.expectedBytes())).stream()
                .filter(it -> !it.volumeId().equals(volume.id())
                        && (it.drive().isEmpty() || it.drive().equals(drive.id())))
                .mapToLong(Claim::bytes)
                .sum();
        return Optional.ofNullable(host.drives().get(drive.id()))
                .map(it -> new Pool.Space(it.totalBytes(), Math.max(0, it.freeBytes() - claimed)));
    }

    @Override
    public long neededBytes(DriveRecord drive, VolumeRecord volume) {
        Membership membership = view.membership(volume).orElse(null);
        if (membership == null || volume.origin() != null) {
            return 0;
        }
        Map<String, ReplicaSpace.Usage> usage = usage(volume);
        boolean isInSync = membership.inSync().contains(drive.host()) && view.isWorking(drive.host(), volume);
        long bytes = Optional.ofNullable(usage.get(drive.host()))
                .filter(_ -> isInSync)
                .or(() -> Optional.ofNullable(usage.get(membership.primary())))
                .map(it -> it.usedBytes() + it.expectedBytes().getOrDefault(volume.id(), 0L))
                .orElseGet(() -> usedBytes(volume));
        ReplicaSpace.Usage there = usage.get(drive.host());
        if (there != null
                && ReplicaDrive.of(view.catalog(), drive.host(), volume).equals(Optional.of(drive))) {
            bytes -= there.usedBytes();
        }
        return SpaceCheck.Kind.COPY.spaceBytes(Math.max(0, bytes));
    }

    /// Returns the space that the largest replica of a volume takes; 0 if none can be measured, or it is being created.
    public long usedBytes(VolumeRecord volume) {
        return volume.origin() != null
                ? 0
                : usage(volume).values().stream()
                        .mapToLong(ReplicaSpace.Usage::usedBytes)
                        .max()
                        .orElse(0);
    }

    private Map<String, ReplicaSpace.Usage> usage(VolumeRecord volume) {
        if (!replicas.containsKey(volume.id()) && replicas.size() >= volumesMax) {
            return Map.of();
        }
        return replicas.computeIfAbsent(volume.id(), _ -> {
            // The query fails on a faulty drive, which does not show that its host is silent.
            List<HostRecord> asked = view.catalog()
                    .presentHosts(it -> volume.involves(it)
                            && view.isOnline(it)
                            && !silent.contains(it)
                            && !view.hasDriveFault(it, volume));
            Map<String, ReplicaSpace.Usage> found = ReplicaSpace.usage(local, asked, volume);
            asked.stream()
                    .map(HostRecord::name)
                    .filter(it -> !found.containsKey(it) && view.isWorking(it, volume))
                    .forEach(silent::add);
            return found;
        });
    }

    private Measured measure(String host) {
        if (host.equals(local.name())) {
            return measureLocal();
        }
        ReplicaSpace.Usage usage = ReplicaSpace.usage(
                        local,
                        view.catalog().presentHosts(it -> it.equals(host) && view.isOnline(it) && !silent.contains(it)))
                .get(host);
        if (usage == null) {
            silent.add(host);
            return new Measured(Map.of(), Map.of());
        }
        return new Measured(usage.drives(), usage.expectedBytes());
    }

    /// Takes the results of the last examinations, so that a drive which has begun to hang delays no other.
    private Measured measureLocal() {
        HostPool pool = local.pool();
        Map<String, Long> expected = Map.of();
        try {
            expected = pool.expectedWrites().remainingBytes(pool);
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
        return new Measured(pool.usableDrives().stream().collect(Collectors.toMap(Drive::id, Drive::space)), expected);
    }

    /// Returns the [ExpectedWrites] of a host, and the copies that the catalog has but the host has yet to announce.
    private List<Claim> claims(String host, Map<String, Long> expected) {
        Catalog catalog = view.catalog();
        return catalog.volumes().values().stream()
                .filter(it -> it.involves(host))
                .<Claim>mapMulti((volume, claims) -> {
                    Optional<DriveRecord> requested = ReplicaDrive.recorded(catalog, host, volume)
                            .map(ReplicaDrive::target)
                            .filter(it -> !it.isEmpty())
                            .or(() -> DriveRequest.of(catalog, host, volume).map(DriveRequest::to))
                            .flatMap(it -> DriveRecord.find(catalog, host, it));
                    Optional<DriveRecord> drive = requested.or(() -> ReplicaDrive.of(catalog, host, volume));
                    String id = drive.map(DriveRecord::id).orElse("");
                    Long announced = expected.get(volume.id());
                    if (announced != null) {
                        claims.accept(new Claim(volume.id(), id, announced));
                    } else if (requested.isPresent() || awaitsFirstCopy(host, volume)) {
                        DriveRecord target =
                                drive.orElse(DriveRecord.of(catalog, host).getFirst());
                        claims.accept(new Claim(volume.id(), id, neededBytes(target, volume)));
                    }
                })
                .toList();
    }

    private boolean awaitsFirstCopy(String host, VolumeRecord volume) {
        return volume.hosts().contains(host)
                && view.isWorking(host, volume)
                && view.membership(volume)
                        .filter(it ->
                                it.member(host).isEmpty() || it.newcomers().contains(host))
                        .isPresent();
    }
}
