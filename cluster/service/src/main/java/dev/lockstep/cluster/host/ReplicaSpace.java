package dev.lockstep.cluster.host;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.plan.Fullness;
import dev.lockstep.cluster.plan.PoolUsage;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.cluster.pool.Reserve;
import dev.lockstep.colo.machine.MemberStatus;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.node.MemberNode;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.Command.Nothing;
import java.io.IOException;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Measures replicas and pools, and describes full pools for the status.
public final class ReplicaSpace {
    /// The arguments of `x-host-usage`.
    ///
    /// @param id the volume's ID
    public record Query(String name, String id) {}

    /// The result of `x-host-usage`.
    ///
    /// @param usedBytes the space that the host's replica takes; 0 if it has none
    /// @param room the space of its emptiest drive
    /// @param expectedBytes what the pool's [ExpectedWrites] have yet to allocate, by the volume's ID
    /// @param drives the space of each working drive, by ID
    public record Usage(
            long usedBytes, Pool.Space room, Map<String, Long> expectedBytes, Map<String, Pool.Space> drives) {
        public Usage {
            expectedBytes = Map.copyOf(expectedBytes);
            drives = Map.copyOf(drives);
        }
    }

    private static final Call<Query, Usage> USAGE = Call.internal(
            "x-host-usage", "Returns the space that this host's replica takes.", Query.class, Usage.class);

    private static final Call<Nothing, PoolUsage> POOL_USAGE = Call.internal(
            "x-host-pool-usage",
            "Returns the space that each replica in this host's pool takes.",
            Nothing.class,
            PoolUsage.class);

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    private ReplicaSpace() {}

    /// Returns the commands that report this host's [Usage] and [PoolUsage].
    public static List<Command<?>> commands(LocalHost host) {
        return List.of(USAGE.serve(query -> measureReplica(host, query)), POOL_USAGE.serve(_ -> measurePool(host)));
    }

    private static Usage measureReplica(LocalHost host, Query query) throws IOException, InterruptedException {
        VolumeRecord volume = host.view().catalog().volumes().get(query.name());
        long used = 0;
        if (volume != null && volume.id().equals(query.id())) {
            Optional<Drive> drive = host.pool().driveOf(volume);
            // A block device does not show how much of it is data.
            used = Math.max(
                    host.pool().usedBytes(volume),
                    drive.isEmpty() || drive.get().isThin(volume) ? 0 : volume.sizeBytes());
        }
        Map<String, Long> expected = host.pool().expectedWrites().remainingBytes(host.pool());
        Map<String, Pool.Space> drives = host.pool().queryAll(Pool::space);
        return new Usage(
                used,
                Collections.max(drives.values(), Comparator.comparingLong(Pool.Space::freeBytes)),
                expected,
                drives);
    }

    /// Measures all replicas of this host.
    public static PoolUsage measurePool(LocalHost host) throws InterruptedException {
        Map<String, Long> replicaBytes = new HashMap<>();
        Map<String, Long> otherBytes = new HashMap<>();
        Set<String> attached = new HashSet<>();
        for (VolumeRecord volume : host.view().catalog().volumes().values()) {
            boolean stays = volume.hosts().contains(host.name());
            try {
                Optional<Long> movable =
                        stays ? host.pool().requireDrive(volume).movableBytes(volume) : Optional.empty();
                if (movable.isPresent()) {
                    replicaBytes.put(volume.id(), movable.get());
                } else if (volume.involves(host.name())) {
                    otherBytes.put(volume.id(), host.pool().usedBytes(volume));
                }
            } catch (IOException e) {
                LOG.debug("{}: cannot measure the replica: {}", volume.name(), e.getMessage());
            }
            if (stays && host.nodes().clients(volume.name()) > 0) {
                attached.add(volume.id());
            }
        }
        Pool.Space space = host.pool().space();
        return new PoolUsage(
                space.totalBytes(),
                space.freeBytes(),
                replicaBytes,
                attached,
                otherBytes,
                host.pool().reports(false),
                true);
    }

    /// Returns the space of all replicas on those of some hosts that report it.
    public static Map<String, PoolUsage> pools(LocalHost local, List<HostRecord> hosts) {
        return local.peers().gather(hosts, POOL_USAGE, Call.NOTHING);
    }

    /// Returns the space that a volume takes on those of some hosts that report it.
    public static Map<String, Usage> usage(LocalHost local, List<HostRecord> hosts, VolumeRecord volume) {
        return local.peers().gather(hosts, USAGE, new Query(volume.name(), volume.id()));
    }

    /// Returns the space of the pools of those of some hosts that report it, without that of a replica.
    static Map<String, Usage> usage(LocalHost local, List<HostRecord> hosts) {
        return local.peers().gather(hosts, USAGE, new Query("", ""));
    }

    /// Describes a host's pool or drive if it is full or nearly full.
    ///
    /// @param drive the drive's path; empty for the pool
    /// @param driveClass the class that a further drive needs to relieve this one; empty for any
    public static Optional<Note> hostNote(String host, String drive, String driveClass, Pool.Space space) {
        if (!Fullness.of(space).isUrgent()) {
            return Optional.empty();
        }
        String noun = drive.isEmpty() ? "pool" : "drive";
        return Optional.of(addSpace(host, driveClass)
                .note("host %s has less than %d %% of its %s free: the %s is %s; %s"
                        .formatted(
                                host,
                                Math.max(5, 100 * space.freeBytes() / space.totalBytes() + 1),
                                (noun + " " + drive).strip(),
                                noun,
                                space.isFull()
                                        ? "full, apart from a reserve of at most %d MiB"
                                                .formatted(Math.ceilDiv(space.reserveBytes(), 1 << 20))
                                        : "nearly full",
                                remedy(driveClass))));
    }

    /// Describes a volume of which fewer than the minimum number of replicas have space.
    public static Optional<Note> volumeNote(ClusterView view, VolumeRecord volume, Map<String, HostReport> reports) {
        int minimum = Math.max(
                VolumeRecord.minimumReplicas(volume.hosts().size()),
                view.membership(volume).map(Membership::minReplicas).orElse(0));
        List<String> full = volume.hosts().stream()
                .filter(host -> Stream.ofNullable(reports.get(host))
                        .anyMatch(report ->
                                report.spaceOf(view.catalog(), host, volume).isFull()))
                .toList();
        String driveClass = VolumeSettings.of(view.catalog(), volume).driveClass();
        Advice reserve = Advice.to(Action.USE_RESERVE).onVolume(volume.name());
        return Optional.of(
                        "writes that need space fail, because the pool is full on %s; %s. If that hangs or its guest is paused, stop the writing program, and run %s"
                                .formatted(String.join(" and ", full), remedy(driveClass), reserve.command()))
                .filter(_ -> !full.isEmpty() && volume.hosts().size() - full.size() < minimum)
                .map(text -> Note.of(
                        text,
                        Stream.concat(full.stream().map(it -> addSpace(it, driveClass)), Stream.of(reserve))
                                .toList()));
    }

    private static Advice addSpace(String host, String driveClass) {
        return Advice.to(Action.ADD_SPACE).onHost(host).withDriveClass(driveClass);
    }

    private static String remedy(String driveClass) {
        return "add space%s, delete snapshots, move volumes, or delete files that no snapshot contains and run sync and fstrim"
                .formatted(driveClass.isEmpty() ? "" : " of the class " + driveClass);
    }

    /// Returns what the writes to a replica are for. It does not block.
    ///
    /// @param node empty while it starts
    public static Reserve.Purpose purpose(
            ClusterView view, String self, VolumeRecord volume, Optional<MemberNode> node) {
        boolean importing = view.catalog()
                .current(volume)
                .map(VolumeRecord::origin)
                .filter(origin -> origin.images().isEmpty())
                .isPresent();
        if (importing) {
            return Reserve.Purpose.COPY;
        }
        if (ownStatus(self, node)
                .filter(it -> it.condition() == MemberStatus.Condition.SYNCING)
                .isEmpty()) {
            return Reserve.Purpose.CLIENTS;
        }
        // A secondary's copy of the record is current when its resync begins, and may lag afterwards.
        return node.flatMap(MemberNode::membership)
                        .filter(it -> it.newcomers().contains(self))
                        .isPresent()
                ? Reserve.Purpose.COPY
                : Reserve.Purpose.RESYNC;
    }

    /// Whether the volume continues without a running replica.
    public static boolean isLeftOut(String self, Optional<MemberNode> node) {
        return ownStatus(self, node)
                .filter(it -> !it.promotable() && it.condition() != MemberStatus.Condition.IN_SYNC)
                .isPresent();
    }

    private static Optional<MemberStatus> ownStatus(String self, Optional<MemberNode> node) {
        return node.stream()
                .flatMap(it -> it.members().stream())
                .filter(it -> it.member().name().equals(self))
                .findFirst();
    }
}
