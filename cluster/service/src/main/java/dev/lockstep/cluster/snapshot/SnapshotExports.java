package dev.lockstep.cluster.snapshot;

import dev.lockstep.block.graph.Gate;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.stream.Collectors;

/// The read-only exports of the snapshots in the catalog, for a host's clients or for the other hosts.
/// Thread-safe.
///
/// A client selects `VOLUME@NAME`, and reads any copy. A host selects `VOLUME@ID`, and reads only this host's
/// copy.
final class SnapshotExports implements Exports {
    /// @param connections closes each connection
    private record Served(Snapshot snapshot, SnapshotReader reader, Export export, Queue<Runnable> connections) {}

    private final SnapshotHost host;
    private final boolean forClients;

    /// By [Snapshot#key].
    private final Map<String, Served> served = new ConcurrentHashMap<>();

    SnapshotExports(SnapshotHost host, boolean forClients) {
        this.host = host;
        this.forClients = forClients;
    }

    static String peerName(Snapshot snapshot) {
        return snapshot.volume() + "@" + snapshot.id();
    }

    private Optional<Snapshot> find(String name) {
        ClusterView view = host.store().view();
        int at = name.indexOf('@');
        return Optional.ofNullable(at < 0 ? null : view.catalog().volumes().get(name.substring(0, at)))
                .filter(_ -> host.isMember(view))
                .flatMap(it -> new SnapshotIndex(view.catalog()).find(it, name.substring(at + 1)))
                .filter(it -> forClients || peerName(it).equals(name));
    }

    private Served serve(Snapshot snapshot) {
        return served.computeIfAbsent(snapshot.key(), _ -> {
            SnapshotReader reader = new SnapshotReader(host, snapshot, forClients);
            Export export = new Export(
                    forClients ? snapshot.fullName() : peerName(snapshot),
                    "snapshot of " + snapshot.time(),
                    Gate.readOnly(reader));
            return new Served(snapshot, reader, export, new ConcurrentLinkedQueue<>());
        });
    }

    @Override
    public Answer resolve(String name) {
        return find(name).<Answer>map(it -> new Found(serve(it).export())).orElseGet(() -> Refused.absent(name));
    }

    @Override
    public List<Export> list() {
        ClusterView view = host.store().view();
        return forClients && host.isMember(view)
                ? new SnapshotIndex(view.catalog())
                        .all().stream().map(it -> serve(it).export()).toList()
                : List.of();
    }

    @Override
    public Attachment attach(Export export, Runnable hangUp) {
        Optional<Served> found = served.values().stream()
                .filter(it -> it.export().equals(export))
                .findAny();
        if (found.isEmpty()) {
            hangUp.run();
            return Exports.super.attach(export, hangUp);
        }
        Served entry = found.get();
        entry.connections().add(hangUp);
        return new Attachment(export.root(), () -> {
            entry.connections().remove(hangUp);
            if (entry.connections().isEmpty()) {
                entry.reader().release();
            }
        });
    }

    /// Returns the IDs of a volume's snapshots that have connections.
    Set<String> inUse(VolumeRecord volume) {
        return served.values().stream()
                .filter(it -> it.snapshot().volumeId().equals(volume.id())
                        && !it.connections().isEmpty())
                .map(it -> it.snapshot().id())
                .collect(Collectors.toSet());
    }

    /// Disconnects the clients of the snapshots that have been deleted. It does not block.
    void dropDeleted() {
        SnapshotIndex index = new SnapshotIndex(host.store().view().catalog());
        served.forEach((key, entry) -> {
            if (index.volumeOf(entry.snapshot()).isEmpty()) {
                served.remove(key);
                entry.connections().forEach(Runnable::run);
            }
        });
    }
}
