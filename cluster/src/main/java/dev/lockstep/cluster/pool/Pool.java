package dev.lockstep.cluster.pool;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.VolumeRecord;
import java.io.IOException;
import java.nio.file.Path;
import java.util.Map;
import java.util.Optional;

/// Stores the replicas of one host. Calls for different volumes may be concurrent.
///
/// @hidden
public interface Pool {
    /// Where a replica is stored.
    ///
    /// @param state the path of its node's state file
    record Replica(Path image, String format, Path state) {}

    /// The size and the free space of a pool, in bytes.
    record Space(long totalBytes, long freeBytes) {}

    /// Returns the replica of a volume, if the pool has one.
    Optional<Replica> find(VolumeRecord volume) throws IOException;

    /// Creates a replica that reads as zeroes, atomically and durably.
    Replica create(VolumeRecord volume) throws IOException;

    /// Makes an existing image the replica of a volume. [#delete] leaves that image in place.
    Replica adopt(VolumeRecord volume, VolumeRecord.Image image) throws IOException;

    /// Deletes the replica of a volume, if the pool has one.
    void delete(VolumeRecord volume) throws IOException;

    /// Returns the location of each replica, by the ID of its volume.
    Map<String, String> list() throws IOException;

    /// Returns the space of the pool.
    ///
    /// @throws IOException if the pool has disappeared
    Space space() throws IOException;

    /// Whether a catalog is saved. A pool that has been replaced or prepared again has none.
    boolean hasCatalog();

    /// Returns the saved catalog; [Catalog#EMPTY] if the pool is new.
    Catalog loadCatalog() throws IOException;

    /// Replaces the saved catalog, atomically and durably.
    void saveCatalog(Catalog catalog) throws IOException;
}
