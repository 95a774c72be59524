package dev.lockstep.cluster.snapshot;

import dev.lockstep.block.graph.Gate;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.keys.VolumeKeys;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.colo.volume.ClientLayer;
import dev.lockstep.colo.volume.ClientServer;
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
import org.jspecify.annotations.Nullable;

/// The read-only exports of the snapshots in the catalog, for a host's clients or for the other hosts.
/// Thread-safe.
///
/// A client selects `VOLUME@NAME`, and reads any copy. A host selects `VOLUME@ID`, and reads only this host's
/// copy. Of an encrypted volume, clients receive the plain text, unless they append [ClientServer#ENCRYPTED].
final class SnapshotExports implements Exports {
    /// @param layer null if `export` has the stored bytes
    /// @param encrypted the export of the bytes below the layer
    /// @param connections closes each connection
    private record Served(
            Snapshot snapshot,
            SnapshotReader reader,
            @Nullable ClientLayer layer,
            Export export,
            Export encrypted,
            Queue<Runnable> connections) {
        Answer answer(boolean wantsEncrypted) {
            if (layer == null) {
                return wantsEncrypted ? Refused.absent(encrypted.name()) : new Found(export);
            }
            return wantsEncrypted
                    ? new Found(encrypted)
                    : layer.refusal().<Answer>map(Refused::new).orElseGet(() -> new Found(export));
        }
    }

    private final SnapshotHost host;
    private final VolumeKeys keys;
    private final boolean forClients;

    /// By [Snapshot#key].
    private final Map<String, Served> served = new ConcurrentHashMap<>();

    SnapshotExports(SnapshotHost host, VolumeKeys keys, boolean forClients) {
        this.keys = keys;
        this.host = host;
        this.forClients = forClients;
    }

    static String peerName(Snapshot snapshot) {
        return snapshot.volume() + "@" + snapshot.id();
    }

    private Optional<Served> find(String name) {
        ClusterView view = host.store().view();
        int at = name.indexOf('@');
        return Optional.ofNullable(at < 0 ? null : view.catalog().volumes().get(name.substring(0, at)))
                .filter(_ -> host.isMember(view))
                .flatMap(it -> new SnapshotIndex(view.catalog()).find(it, name.substring(at + 1)))
                .filter(it -> forClients || peerName(it).equals(name))
                .flatMap(it -> serve(view, it));
    }

    private Optional<Served> serve(ClusterView view, Snapshot snapshot) {
        return new SnapshotIndex(view.catalog())
                .volumeOf(snapshot)
                .map(volume -> served.computeIfAbsent(snapshot.key(), _ -> open(volume, snapshot)));
    }

    private Served open(VolumeRecord volume, Snapshot snapshot) {
        String name = forClients ? snapshot.fullName() : peerName(snapshot);
        SnapshotReader reader = new SnapshotReader(host, snapshot, forClients);
        Gate stored = Gate.readOnly(reader);
        ClientLayer layer = forClients ? keys.layer(volume).orElse(null) : null;
        Gate root = layer == null ? stored : Gate.readOnly(layer.over(name, stored));
        return new Served(
                snapshot,
                reader,
                layer,
                new Export(name, "snapshot of " + snapshot.time(), root),
                new Export(name + ClientServer.ENCRYPTED, stored),
                new ConcurrentLinkedQueue<>());
    }

    @Override
    public Answer resolve(String name) {
        boolean wantsEncrypted = name.endsWith(ClientServer.ENCRYPTED);
        return find(wantsEncrypted ? name.substring(0, name.lastIndexOf('/')) : name)
                .map(it -> it.answer(wantsEncrypted))
                .orElseGet(() -> Refused.absent(name));
    }

    @Override
    public List<Export> list() {
        ClusterView view = host.store().view();
        return forClients && host.isMember(view)
                ? new SnapshotIndex(view.catalog())
                        .all().stream()
                                .flatMap(it -> serve(view, it).stream())
                                .map(Served::export)
                                .toList()
                : List.of();
    }

    @Override
    public Attachment attach(Export export, Runnable hangUp) {
        Optional<Served> found = served.values().stream()
                .filter(it -> it.export().equals(export) || it.encrypted().equals(export))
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
