package dev.lockstep.cluster.volume.replica;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.IoAction;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.colo.node.ImageLayer;
import java.io.IOException;
import java.util.Optional;
import java.util.Set;
import java.util.function.UnaryOperator;

/// The overlays through which this host's replicas of clones read the data that they have not copied yet. A replica
/// of any other volume has none. Implementations are thread-safe.
public interface ReplicaOverlays {

    /// Returns the IDs of the volumes from which overlays read.
    Set<String> sources(Catalog catalog);

    /// Returns the layer for a replica that is about to start.
    ///
    /// @param reserve wraps a device so that its writes leave the pool's reserve free
    ImageLayer open(VolumeRecord volume, Pool.Replica files, UnaryOperator<BlockDevice> reserve)
            throws IOException, InterruptedException;

    /// Begins to copy, after the replica has started.
    void start(String volume);

    /// Whether a running replica still depends on its source.
    boolean isAttached(String volume);

    /// Describes the copy for the status; empty if nothing is left to copy.
    Optional<String> progress(String volume);

    /// Fails a running replica that depends on a source which is no longer pinned.
    void check(VolumeRecord volume) throws IOException;

    /// Stops the replica of a volume, and closes its overlay if it has one.
    void stop(String volume, IoAction<IOException> replica) throws IOException;
}
