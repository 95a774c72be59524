package dev.lockstep.cluster.snapshot;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostReport.Holdings;
import dev.lockstep.cluster.keys.VolumeKeys;
import dev.lockstep.cluster.snapshot.record.Clone;
import dev.lockstep.cluster.snapshot.record.PendingReverts;
import dev.lockstep.cluster.snapshot.record.Pin;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotGroup;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.node.ReplicaSnapshots;
import dev.lockstep.control.command.Command;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// The snapshots of a cluster, as one host's service provides them. [SnapshotIndex] looks them up.
/// Thread-safe.
///
/// The message of an [IOException] gives the cause and the remedy. The caller adds the operation and its object.
public final class SnapshotService implements AutoCloseable {
    private static final Duration LEASE_TIMEOUT = Duration.ofSeconds(10);

    /// A pin of this host's service. Closing it does not block; the catalog follows in the background.
    public interface Hold extends AutoCloseable {
        @Override
        void close();
    }

    /// Receives ranges of a volume, in ascending order and without overlap.
    public interface RangeConsumer {
        void accept(long offset, long length) throws IOException;
    }

    /// Freezes the file systems on the volumes of one group.
    public interface Freezer {
        /// Returns null if they are not to be frozen.
        @Nullable
        Frozen freeze() throws IOException;
    }

    /// Freezes the file systems that hosts have mounted.
    public interface MountFreezer {
        /// Returns null if none of the volumes is mounted.
        ///
        /// @param required whether a volume that is not mounted is an error
        @Nullable
        Frozen freeze(List<String> volumes, boolean required) throws IOException;
    }

    /// The guest that a group belongs to.
    ///
    /// @param definition the JSON that the catalog keeps for as long as the group
    public record SavedGuest(String name, String definition) {}

    private final SnapshotHost host;
    private final MountFreezer mounts;
    private final SnapshotCleaner cleaner;
    private final LocalSnapshots local;
    private final SnapshotExports clients;
    private final SnapshotExports peers;

    public SnapshotService(SnapshotHost host, VolumeKeys keys, MountFreezer mounts) {
        this.host = host;
        this.mounts = mounts;
        cleaner = new SnapshotCleaner(host);
        local = new LocalSnapshots(host);
        clients = new SnapshotExports(host, keys, true);
        peers = new SnapshotExports(host, keys, false);
    }

    /// Returns the restore or the revert that is about to overwrite a volume; empty if there is none.
    public static Optional<String> obstacleToClaim(ClusterView view, VolumeRecord volume) {
        return PendingReverts.isPending(view, volume)
                ? Optional.of("it is being reverted; try again when that is complete")
                : new SnapshotIndex(view.catalog()).refusal(volume.name());
    }

    /// Returns `reverted`, `restored` or `cloned` while that is being done to a volume, so that schedules skip it.
    public static Optional<String> construction(ClusterView view, VolumeRecord volume) {
        if (PendingReverts.isPending(view, volume)) {
            return Optional.of("reverted");
        }
        if (new SnapshotIndex(view.catalog()).refusal(volume.name()).isPresent()) {
            return Optional.of("restored");
        }
        // One complete replica is enough, so that a lost host does not suspend the backups.
        return Clone.of(view.catalog(), volume)
                .filter(it -> it.filling().containsAll(volume.hosts()))
                .map(_ -> "cloned");
    }

    /// Begins to serve the exports and to follow the catalog. It does not block.
    public void start() {
        host.nodes().serveOthers(clients, peers);
        host.store().onEachChange(clients::dropDeleted);
        host.store().onEachChange(peers::dropDeleted);
        cleaner.start();
        local.start();
    }

    /// Returns the commands for the host's monitor.
    public List<Command<?>> commands(SnapshotGuests guests) {
        List<Command<?>> commands =
                new ArrayList<>(new SnapshotCommands(host, this, new Reverts(host, this), guests).commands());
        commands.addAll(new ReplicaCommands(host).commands());
        return commands;
    }

    /// Returns this host's part of the status, by the volume's ID. It does not block.
    ///
    /// @param only the name of the only volume to report on; null for all
    public Map<String, Holdings> holdings(@Nullable String only) {
        Map<String, Holdings> holdings = new HashMap<>();
        for (VolumeRecord volume : host.store().view().catalog().volumes().values()) {
            if (only != null && !only.equals(volume.name())) {
                continue;
            }
            Optional<ReplicaSnapshots> replica = LocalSnapshots.replica(host, volume);
            Set<String> exported = clients.inUse(volume);
            if (replica.isPresent() || !exported.isEmpty()) {
                Set<String> deleted = new SnapshotIndex(host.store().view().catalog()).deleted(volume);
                // A copy that ends meanwhile is then in one of the two.
                Set<String> incoming = replica.stream()
                        .flatMap(it -> it.incoming().stream())
                        .map(Nonce::toString)
                        .collect(Collectors.toSet());
                holdings.put(
                        volume.id(),
                        new Holdings(
                                replica.map(SnapshotService::usedBytes).orElse(null),
                                incoming,
                                exported,
                                deleted,
                                replica.filter(it -> it.isReclaiming(deleted)).isPresent(),
                                replica.flatMap(ReplicaSnapshots::error).orElse(null),
                                replica.map(SnapshotService::lostBytes).orElse(Map.of()),
                                replica.stream()
                                        .flatMap(it -> it.doubted().stream())
                                        .map(Nonce::toString)
                                        .collect(Collectors.toSet())));
            }
        }
        return holdings;
    }

    private static Map<String, Long> usedBytes(ReplicaSnapshots replica) {
        return replica.list().stream()
                .collect(Collectors.toMap(it -> it.id().toString(), ReplicaSnapshots.Held::usedBytes, Long::sum));
    }

    private static Map<String, Long> lostBytes(ReplicaSnapshots replica) {
        return replica.list().stream()
                .filter(it -> it.lostBytes() > 0)
                .collect(Collectors.toMap(it -> it.id().toString(), ReplicaSnapshots.Held::lostBytes));
    }

    /// Takes snapshots of volumes at one instant, and returns when they are durable. Their file systems are frozen if
    /// `quiesce` is set. A schedule continues while its volume is not mounted, but the operator's request is then
    /// rejected.
    public SnapshotGroup create(List<String> volumes, String name, Snapshot.Owner owner, boolean quiesce)
            throws IOException, InterruptedException {
        return create(
                volumes,
                name,
                owner,
                null,
                () -> quiesce ? mounts.freeze(volumes, owner == Snapshot.Owner.USER) : null);
    }

    /// Takes snapshots of volumes at one instant, while the caller keeps their file systems frozen.
    public SnapshotGroup create(
            List<String> volumes, String name, Snapshot.Owner owner, @Nullable SavedGuest guest, Freezer freezer)
            throws IOException, InterruptedException {
        return new GroupCreation(host, cleaner, volumes, name, owner, guest, freezer).run();
    }

    /// Deletes all of these snapshots or none. Those that are already deleted are ignored.
    ///
    /// @throws IOException if one is pinned; the message names the holder
    public void delete(List<Snapshot> snapshots) throws IOException, InterruptedException {
        ClusterView _ = host.store().update(view -> {
            SnapshotIndex index = new SnapshotIndex(view.catalog());
            List<Snapshot> present = snapshots.stream()
                    .filter(it -> index.volumeOf(it).isPresent())
                    .toList();
            SnapshotIndex.requireUnpinned(view, present);
            CatalogEdit edit = new CatalogEdit();
            present.forEach(
                    it -> edit.delete(SnapshotIndex.COMPLETE + it.key()).put(SnapshotIndex.DELETED + it.key(), "{}"));
            return edit;
        });
    }

    /// Pins snapshots until the result is closed, or this host's service or lease ends.
    ///
    /// @param holder see [Pin#holder]
    /// @throws IOException if one has been deleted
    public Hold hold(List<Snapshot> snapshots, String holder) throws IOException, InterruptedException {
        return hold(snapshots, new Pin(holder, null, host.name()));
    }

    /// Pins snapshots until the result is closed, but lets the operator delete them or their volumes.
    public Hold holdWeakly(List<Snapshot> snapshots, String holder) throws IOException, InterruptedException {
        return hold(snapshots, new Pin(holder, null, host.name(), true));
    }

    private Hold hold(List<Snapshot> snapshots, Pin pin) throws IOException, InterruptedException {
        String id = Names.randomId();
        cleaner.begin(id);
        try {
            // A pin without a lease would have no effect.
            boolean _ = host.store().await(it -> it.isOnline(host.name()), LEASE_TIMEOUT);
            ClusterView _ = host.store().update(view -> {
                CatalogEdit edit = new CatalogEdit();
                for (Snapshot snapshot : snapshots) {
                    edit = new SnapshotIndex(view.catalog()).pin(edit, snapshot, id, pin);
                }
                return edit;
            });
            return () -> cleaner.end(id);
        } catch (IOException | InterruptedException | RuntimeException e) {
            cleaner.end(id);
            throw e;
        }
    }

    /// Returns a snapshot as a read-only device with extents, which the caller closes. It does not block.
    ///
    /// The device reads this host's copy if there is one, and otherwise that of any other host. If that copy is
    /// lost, it continues with another. A request fails if there has been none for 30 s; later requests try
    /// again.
    public BlockDevice open(Snapshot snapshot) {
        return new SnapshotReader(host, snapshot, true);
    }

    /// Reports ranges that include every byte in which two snapshots of a volume differ, within the newer one's
    /// size.
    public void changes(Snapshot older, Snapshot newer, RangeConsumer ranges) throws IOException, InterruptedException {
        new ChangedRanges(host, older, newer).report(ranges);
    }

    @Override
    public void close() {
        cleaner.close();
        local.close();
    }
}
