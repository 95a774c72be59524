package dev.lockstep.cluster.volume;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostReport;
import java.io.IOException;
import java.util.Map;

/// An upper layer whose objects depend on volumes. Its methods do no I/O, and a transaction may repeat them. A check
/// objects with an [IOException] that gives the cause and the remedy.
public interface VolumeDependent {
    /// Whether it is overwriting a volume, which is therefore unavailable to other clients.
    default boolean isRestoring(Catalog catalog, String volume) {
        return false;
    }

    /// Checks a resize.
    ///
    /// @param changesSize false if the present size is requested
    default void checkResize(ClusterView view, VolumeRecord volume, boolean changesSize) throws IOException {}

    /// Checks that a volume's IOPS or bandwidth may be limited.
    default void checkLimits(ClusterView view, VolumeRecord volume) throws IOException {}

    /// Checks a deletion.
    ///
    /// @param withSnapshots whether the operator has agreed to lose the snapshots
    default void checkDeletion(ClusterView view, VolumeRecord volume, boolean withSnapshots) throws IOException {}

    /// Rejects a deletion if the hosts report clients of the objects that would be deleted with the volume.
    default void requireNoClients(ClusterView view, VolumeRecord volume, Map<String, HostReport> reports)
            throws IOException {}

    /// Adds its own keys to the edit that deletes a volume.
    default void addDeletion(CatalogEdit edit, Catalog catalog, VolumeRecord volume) {}
}
