package dev.lockstep.cluster.snapshot;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.ClaimOwner;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.plan.HostRoom;
import dev.lockstep.cluster.snapshot.record.Clone;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.cluster.volume.VolumeClaim;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Function;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// What the current catalog records about volumes. Unlike the status it involves no other host, and fails without
/// etcd, so a volume that it omits does not exist.
///
/// @param volumes in the order of their names
/// @param roomBytes for each host, the size of the largest replica that it could receive
/// @param eventualRoomBytes for each host, its [HostRoom#eventualRoomBytes]
/// @param furtherBytes for each host, its [HostRoom#furtherBytes]
public record Inventory(
        List<Volume> volumes,
        Map<String, Long> roomBytes,
        Map<String, Long> eventualRoomBytes,
        Map<String, Long> furtherBytes) {

    public record Query(
            @Argument("Only volumes whose names begin with this.")
            String prefix,

            @Argument("Count only the room on drives of this class.") @Nullable
            String driveClass) {}

    /// One volume.
    ///
    /// @param sizeBytes the requested size, which the replicas may not have yet
    /// @param creating whether the command that creates it is still running
    /// @param cloning whether it still depends on the snapshot from which it was created
    /// @param mountable false if it is read-only or belongs to a guest
    /// @param snapshots oldest first
    /// @param admitted the parties that no claim excludes
    /// @param driveClass empty for any drive
    public record Volume(
            String name,
            long sizeBytes,
            int replicas,
            long iops,
            long bytesPerSecond,
            boolean creating,
            boolean cloning,
            boolean mountable,
            @Nullable String holder,
            List<Saved> snapshots,
            List<ClaimOwner> admitted,
            String driveClass) {

        public boolean admits(ClaimOwner party) {
            return admitted.contains(party);
        }
    }

    /// A snapshot, with the size that clients see.
    ///
    /// @param pinnedBy what keeps it from being deleted
    public record Saved(Snapshot snapshot, List<String> pinnedBy) {}

    public static final Call<Query, Inventory> READ = Call.command(
            "x-host-inventory",
            "Returns the catalog's volumes and snapshots, and the room on each host.",
            Query.class,
            Inventory.class);

    public static Command<?> command(LocalHost host) {
        return READ.serve(query -> {
            ClusterView view = host.store().refresh();
            if (!view.isCurrent()) {
                throw new IOException(view.fault());
            }
            HostRoom room = new HostRoom(view);
            String driveClass = Objects.requireNonNullElse(query.driveClass(), "");
            return new Inventory(
                    view.catalog().volumes().values().stream()
                            .filter(it -> it.name().startsWith(query.prefix()))
                            .map(it -> describe(view, it))
                            .toList(),
                    byHost(view, it -> room.roomBytes(it, driveClass)),
                    byHost(view, it -> room.eventualRoomBytes(it, driveClass)),
                    byHost(view, it -> room.furtherBytes(it, driveClass)));
        });
    }

    private static Map<String, Long> byHost(ClusterView view, Function<HostRecord, Long> measure) {
        return view.catalog().storageHosts().stream().collect(Collectors.toMap(HostRecord::name, measure));
    }

    private static Volume describe(ClusterView view, VolumeRecord volume) {
        Catalog catalog = view.catalog();
        VolumeSettings settings = VolumeSettings.of(catalog, volume);
        return new Volume(
                volume.name(),
                volume.sizeBytes() - volume.headerBytes(),
                volume.replicas(),
                settings.iops(),
                settings.bytesPerSecond(),
                volume.origin() != null,
                Clone.of(catalog, volume).isPresent(),
                !volume.isReadOnly() && catalog.guestOf(volume.name()).isEmpty(),
                VolumeClaim.holderOf(catalog, volume.name()).orElse(null),
                new SnapshotIndex(catalog)
                        .of(volume).stream()
                                .map(it -> new Saved(it.withoutHeader(volume), SnapshotIndex.holders(view, it)))
                                .toList(),
                Stream.of(ClaimOwner.values())
                        .filter(party -> VolumeClaim.held(catalog, volume.name()).stream()
                                .allMatch(it -> it.admits(party)))
                        .toList(),
                settings.driveClass());
    }

    public Optional<Volume> find(String name) {
        return volumes.stream().filter(it -> it.name().equals(name)).findFirst();
    }
}
