package dev.lockstep.cluster.pool;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.RecordJson;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.function.BiFunction;

/// The drives of a machine. Its methods block on the disk.
///
/// @param pools returns the pool for a directory and the ID of the drive that is expected there, without I/O
/// @param list a file outside the drives, through which the host finds them without etcd and its first drive
public record Storage(BiFunction<Path, String, Pool> pools, Path list) {
    /// The content of the list.
    ///
    /// @param drives none if the host's drives have never been changed
    /// @param moveVersion a version of the catalog that has every move of a replica between these drives
    public record Listed(List<DriveRecord> drives, long moveVersion) {
        public static final Listed NONE = new Listed(List.of(), 0);

        public Listed {
            drives = List.copyOf(drives);
        }
    }

    public static Storage of(String host, Path list) {
        return new Storage((path, id) -> new DirectoryPool(path, host, id), list);
    }

    public Listed load() throws IOException {
        try {
            return Files.exists(list) ? RecordJson.parse(Files.readString(list), Listed.class) : Listed.NONE;
        } catch (IOException e) {
            throw new IOException(
                    "cannot read the list of drives %s: %s; repair or delete it".formatted(list, FileErrors.reason(e)),
                    e);
        }
    }

    public void save(Listed listed) throws IOException {
        try {
            AtomicFile.replace(list, RecordJson.text(listed));
        } catch (IOException e) {
            throw new IOException("cannot write the list of drives %s: %s".formatted(list, FileErrors.reason(e)), e);
        }
    }
}
