package dev.lockstep.cluster.volume.replica;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.keys.VolumeKeys;
import dev.lockstep.cluster.volume.DeletionRule;
import java.util.SequencedMap;
import java.util.function.Consumer;

/// What the upper layers add to the work of a [VolumeWorker].
///
/// @param beforeRoute receives the name of a volume that has been attached, before it can serve a request. It must
///     not block
public record ReplicaHooks(
        ReplicaOverlays overlays,
        DeletionRule.Objector objector,
        SnapshotNames snapshots,
        VolumeKeys keys,
        Consumer<String> beforeRoute) {
    /// Names the snapshots, of which a replica has only the IDs.
    public interface SnapshotNames {
        /// Returns `VOLUME@NAME` by the snapshot's ID, oldest first. It does no I/O.
        SequencedMap<String, String> of(Catalog catalog, VolumeRecord volume);
    }
}
