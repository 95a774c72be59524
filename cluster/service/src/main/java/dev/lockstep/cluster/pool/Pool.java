package dev.lockstep.cluster.pool;

import dev.lockstep.block.text.Sizes;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.VolumeRecord;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.Optional;

/// Stores the replicas on one drive of a host. Calls for different volumes may be concurrent.
public interface Pool {
    /// The directory with the keys and credentials of backup repositories.
    String DESTINATIONS = "backup-destinations";

    /// Where a replica is stored.
    ///
    /// @param state the path of its node's state file
    record Replica(Path image, String format, Path state) {}

    /// The size and the free space of a pool, in bytes.
    record Space(long totalBytes, long freeBytes) {
        private static final long RESERVE_BYTES_MAX = 1L << 30;
        private static final int RESERVE_FRACTION = 16;
        private static final int WRITE_BYTES = 32 << 20;

        /// Measures the file system of a file. Both numbers are 0 if that fails.
        public static Space of(Path path) {
            // FileStore would parse the mount table at each call.
            File file = path.toFile();
            return new Space(file.getTotalSpace(), file.getUsableSpace());
        }

        /// Describes why a copy does not fit, as a clause that names the host.
        ///
        /// @param drivePath empty for a host without drive records
        public String describeShortage(long neededBytes, String host, String drivePath) {
            return "it needs %s of space on %s, whose %s has room for %s"
                    .formatted(
                            Sizes.human(neededBytes),
                            host,
                            drivePath.isEmpty() ? "pool" : "drive " + drivePath,
                            Sizes.human(copyBytes()));
        }

        /// Returns how much the clients' writes leave free, for state files, the catalog and an etcd.
        public long reserveBytes() {
            return Math.min(totalBytes / RESERVE_FRACTION, RESERVE_BYTES_MAX);
        }

        /// Whether so little is left above the reserve that ordinary writes fail.
        public boolean isFull() {
            return totalBytes > 0 && freeBytes - reserveBytes() < Math.min(reserveBytes() / 2, WRITE_BYTES);
        }

        /// Returns how much a new replica or an import may take.
        public long copyBytes() {
            return Math.max(0, freeBytes - 2 * reserveBytes());
        }
    }

    /// What a directory is, whether or not it has the expected drive.
    ///
    /// @param realPath without symbolic links
    /// @param fileSystem equal for directories on the same file system
    /// @param host the owner of the drive in it; empty if it has none
    /// @param drive the ID of that drive
    record Identity(Path realPath, String fileSystem, boolean onRootFileSystem, String host, String drive) {}

    Identity identify() throws IOException;

    /// Makes an existing directory without replicas this drive.
    void format() throws IOException;

    /// Deletes the host's own files, so that the directory is no longer a drive. Replicas stay.
    void release() throws IOException;

    /// Writes to the medium, because the page cache can hide its failure.
    void probe() throws IOException;

    /// Returns the replica of a volume, if the pool has one.
    Optional<Replica> find(VolumeRecord volume) throws IOException;

    /// Creates a replica that reads as zeroes, atomically and durably.
    Replica create(VolumeRecord volume) throws IOException;

    /// Creates the empty directory for a copy of a replica. [#find] returns the copy once it has the image.
    Replica prepare(VolumeRecord volume) throws IOException;

    /// Makes an existing image the replica of a volume. [#delete] leaves that image in place.
    Replica adopt(VolumeRecord volume, VolumeRecord.Image image) throws IOException;

    /// Deletes the replica of a volume, if the pool has one.
    void delete(VolumeRecord volume) throws IOException;

    /// Deletes what an interrupted creation or deletion of a replica has left. Call it before the first creation.
    void deleteRemains() throws IOException;

    /// Returns the space that the replica of a volume takes with its snapshots. A block device counts as 0.
    long usedBytes(VolumeRecord volume) throws IOException;

    /// Whether writes to the replica of a volume may allocate space. Those to a preallocated image or a block device
    /// that was adopted do not.
    boolean isThin(VolumeRecord volume) throws IOException;

    /// Returns the location of each replica, by the ID of its volume.
    Map<String, String> list() throws IOException;

    /// Returns the space of the pool.
    ///
    /// @throws IOException if the pool has disappeared
    Space space() throws IOException;

    /// Rejects a pool in which no file can be created, such as one on a file system that is mounted read-only.
    void requireWritable() throws IOException;

    /// Measures the file system of a replica's file, which for an adopted image is not that of the pool.
    default Space spaceAt(Path file) {
        return Space.of(file);
    }

    /// Whether a replica's image is one that [#adopt] has taken.
    default boolean isAdopted(Replica replica) {
        return Files.isSymbolicLink(replica.image());
    }

    /// Returns the file of the host's events, which need not exist.
    ///
    /// @throws IOException if the pool has disappeared
    Path eventFile() throws IOException;

    /// Whether a catalog is saved. A pool that has been replaced or prepared again has none.
    boolean hasCatalog();

    /// Returns the saved catalog; [Catalog#EMPTY] if the pool is new.
    Catalog loadCatalog() throws IOException;

    /// Replaces the saved catalog, atomically and durably.
    void saveCatalog(Catalog catalog) throws IOException;
}
