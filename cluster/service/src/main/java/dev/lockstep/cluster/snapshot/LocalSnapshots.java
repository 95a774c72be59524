package dev.lockstep.cluster.snapshot;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.node.MemberNode;
import dev.lockstep.colo.node.ReplicaSnapshots;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// Passes the catalog's snapshots and tombstones to this host's replicas, and returns to the catalog the
/// snapshots that it has lost.
final class LocalSnapshots implements AutoCloseable {
    /// Replicas start without a change of the view.
    private static final Duration INTERVAL = Duration.ofSeconds(1);

    private static final int NAME_DIGITS = 8;
    private static final List<String> STATES =
            List.of(SnapshotIndex.COMPLETE, SnapshotIndex.PENDING, SnapshotIndex.ABORTED, SnapshotIndex.DELETED);

    private record Orders(MemberNode replica, Set<Nonce> wanted, Set<Nonce> deleted) {}

    private final SnapshotHost host;
    private final Loop loop = new Loop("snapshots", this::run);

    /// What each replica has last received, by the volume's ID. Used only by the loop.
    private Map<String, Orders> given = Map.of();

    /// The view from which `given` was derived. Used only by the loop.
    private @Nullable ClusterView seen;

    LocalSnapshots(SnapshotHost host) {
        this.host = host;
    }

    void start() {
        host.store().onChange(loop::wake);
        loop.start();
    }

    private Duration run() throws IOException, InterruptedException {
        ClusterView view = host.store().view();
        boolean isSame = seen != null && seen.catalog().equals(view.catalog()) && seen.isCurrent() == view.isCurrent();
        Map<String, Orders> next = new HashMap<>();
        for (VolumeRecord volume : view.catalog().volumes().values()) {
            Optional<MemberNode> replica = node(host, volume);
            if (replica.isPresent()) {
                Orders last = given.get(volume.id());
                Orders orders = isSame && last != null && last.replica().equals(replica.get())
                        ? last
                        : orders(view, volume, replica.get());
                if (!orders.equals(last)) {
                    replica.get().snapshots().retain(orders.wanted(), orders.deleted());
                }
                next.put(volume.id(), orders);
            }
        }
        given = next;
        seen = view;
        if (view.isCurrent() && !adoption(view).changes().isEmpty()) {
            ClusterView _ = host.store().update(this::adoption);
        }
        return INTERVAL;
    }

    static Optional<ReplicaSnapshots> replica(SnapshotHost host, VolumeRecord volume) {
        return node(host, volume).map(MemberNode::snapshots);
    }

    private static Optional<MemberNode> node(SnapshotHost host, VolumeRecord volume) {
        return volume.involves(host.name()) ? host.nodes().replica(volume.selector()) : Optional.empty();
    }

    /// Nothing is deleted unless the view is current, because another host's catalog may have it as complete.
    private static Orders orders(ClusterView view, VolumeRecord volume, MemberNode replica) {
        Catalog catalog = view.catalog();
        Set<Nonce> wanted = ids(catalog, SnapshotIndex.COMPLETE, volume);
        Set<Nonce> deleted = ids(catalog, SnapshotIndex.DELETED, volume);
        wanted.removeAll(deleted);
        deleted.addAll(ids(catalog, SnapshotIndex.ABORTED, volume));
        deleted.removeAll(wanted);
        return new Orders(replica, wanted, view.isCurrent() ? deleted : Set.of());
    }

    private static Set<Nonce> ids(Catalog catalog, String state, VolumeRecord volume) {
        String prefix = state + volume.id() + "/";
        return catalog.entries(prefix).keySet().stream()
                .map(key -> key.substring(prefix.length()))
                .filter(Snapshot::isId)
                .map(Nonce::parse)
                .collect(Collectors.toCollection(HashSet::new));
    }

    /// Returns a record for one snapshot that a replica has and the catalog does not mention. Every snapshot is
    /// pending before it exists, so the catalog has lost it. Its name and time are unknown.
    private CatalogEdit adoption(ClusterView view) {
        Catalog catalog = view.catalog();
        for (VolumeRecord volume : catalog.volumes().values()) {
            for (ReplicaSnapshots.Held held :
                    replica(host, volume).map(ReplicaSnapshots::list).orElse(List.of())) {
                String id = held.id().toString();
                String key = volume.id() + "/" + id;
                if (STATES.stream().allMatch(it -> catalog.get(it + key).isEmpty())) {
                    Snapshot found = new Snapshot(
                            id,
                            "recovered-" + id.substring(0, NAME_DIGITS),
                            volume.name(),
                            volume.id(),
                            held.sizeBytes(),
                            Time.now().toEpochMilli(),
                            catalog.version(),
                            Snapshot.Owner.USER,
                            false,
                            null);
                    return new CatalogEdit().put(SnapshotIndex.COMPLETE + key, found);
                }
            }
        }
        return new CatalogEdit();
    }

    @Override
    public void close() {
        loop.stop();
    }
}
