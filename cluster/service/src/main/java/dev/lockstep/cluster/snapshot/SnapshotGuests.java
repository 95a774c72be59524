package dev.lockstep.cluster.snapshot;

import dev.lockstep.cluster.call.Wanted;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotGroup;
import java.io.IOException;
import java.util.List;

/// What the commands on snapshots need of the guests, which lie above them. Implementations are thread-safe.
public interface SnapshotGuests {
    /// Takes snapshots of all volumes of a guest at one instant, with its definition.
    ///
    /// @param quiesce whether to freeze the file systems if the guest is running
    SnapshotGroup create(String guest, String name, Snapshot.Owner owner, boolean quiesce)
            throws IOException, InterruptedException;

    /// Rejects the name of a guest that does not exist.
    void requireGuest(Catalog catalog, String guest) throws IOException;

    /// Reverts a guest's volumes and its definition.
    void revert(String guest, List<Snapshot> parts, boolean zeroLost, Wanted wanted)
            throws IOException, InterruptedException;

    /// Rejects the revert of one of a guest's volumes while the guest is active or being reverted.
    void requireIdle(ClusterView view, String guest) throws IOException;

    /// Discards a guest's saved memory, which would not match the volume that is about to be reverted.
    void discardMemory(ClusterView view, String guest, Wanted wanted) throws IOException, InterruptedException;
}
