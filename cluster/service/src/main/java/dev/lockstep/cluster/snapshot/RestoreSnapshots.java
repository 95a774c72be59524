package dev.lockstep.cluster.snapshot;

import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;

/// The snapshots that reserve volumes during a restore.
public record RestoreSnapshots(SnapshotHost host, SnapshotService snapshots) {
    /// Admits clients to volumes again. The snapshot from before the first attempt becomes the operator's. Those of
    /// later attempts hold partly restored data, and are deleted.
    ///
    /// @return the snapshots that are kept, as `VOLUME@NAME`
    public List<String> release(List<String> volumes) throws IOException, InterruptedException {
        ClusterView before = host.store().refresh();
        List<String> kept = new ArrayList<>();
        for (String volume : volumes) {
            List<Snapshot> attempts = attempts(before, volume);
            attempts.stream().limit(1).map(Snapshot::fullName).forEach(kept::add);
            snapshots.delete(attempts.stream().skip(1).toList());
        }
        ClusterView after = host.store().update(view -> {
            CatalogEdit edit = new CatalogEdit();
            for (String volume : volumes) {
                attempts(view, volume).stream()
                        .filter(it -> kept.contains(it.fullName()))
                        .forEach(it -> edit.put(SnapshotIndex.COMPLETE + it.key(), released(it)));
            }
            return edit;
        });
        host.awaitCatalog(after.catalog().version());
        return kept;
    }

    private static Snapshot released(Snapshot it) {
        return new Snapshot(
                it.id(),
                it.name(),
                it.volume(),
                it.volumeId(),
                it.sizeBytes(),
                it.timeMs(),
                it.sequence(),
                Snapshot.Owner.USER,
                it.quiesced(),
                it.guest());
    }

    private static List<Snapshot> attempts(ClusterView view, String volume) throws IOException {
        return new SnapshotIndex(view.catalog())
                .of(view.catalog().select(volume)).stream()
                        .filter(it -> it.owner() == Snapshot.Owner.RESTORE)
                        .toList();
    }
}
