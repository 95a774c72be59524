package dev.lockstep.cluster.snapshot;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.snapshot.record.Clone;
import dev.lockstep.cluster.snapshot.record.Copies;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.cluster.volume.VolumeDependent;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeSet;

/// The objections of snapshots, clones and restores to the commands on their volumes.
public final class SnapshotDependent implements VolumeDependent {
    @Override
    public boolean isRestoring(Catalog catalog, String volume) {
        return new SnapshotIndex(catalog).refusal(volume).isPresent();
    }

    @Override
    public void checkResize(ClusterView view, VolumeRecord volume, boolean changesSize) throws IOException {
        Optional<Clone> clone = Clone.of(view.catalog(), volume);
        if (clone.isPresent()) {
            throw new IOException("it is still being copied from %s, on %s; try again when that is complete"
                    .formatted(
                            clone.get().source().fullName(),
                            String.join(", ", new TreeSet<>(clone.get().filling()))));
        }
    }

    /// Rejects the deletion of a volume whose snapshots are pinned, or that has snapshots other than the backups'.
    @Override
    public void checkDeletion(ClusterView view, VolumeRecord volume, boolean withSnapshots) throws IOException {
        List<Snapshot> all = new SnapshotIndex(view.catalog()).of(volume);
        SnapshotIndex.requireUnpinned(view, all);
        List<Snapshot> valued =
                all.stream().filter(it -> it.owner() != Snapshot.Owner.BACKUP).toList();
        if (!withSnapshots && !valued.isEmpty()) {
            throw new IOException("that would destroy %s; pass --snapshots to delete its snapshots too"
                    .formatted(Copies.names(valued)));
        }
    }

    @Override
    public void requireNoClients(ClusterView view, VolumeRecord volume, Map<String, HostReport> reports)
            throws IOException {
        new Copies(view, reports).requireNoClients(new SnapshotIndex(view.catalog()).of(volume));
    }
}
