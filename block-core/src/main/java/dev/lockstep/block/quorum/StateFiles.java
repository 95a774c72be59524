package dev.lockstep.block.quorum;

import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;

/// Deletes the state of a quorum whose images are replaced.
///
/// @hidden
public final class StateFiles {
    private StateFiles() {}

    /// Returns the default state file of an image.
    ///
    /// @param image not a symbolic link
    public static Path beside(Path image) {
        return Path.of(image + StateCopy.SUFFIX);
    }

    /// Deletes the files that exist.
    ///
    /// @throws IOException if one is in use or is not a state file; none is deleted then
    public static void delete(List<Path> files) throws IOException {
        requireDeletable(files);
        for (Path file : files) {
            if (FileCalls.call(() -> Files.deleteIfExists(file))) {
                DirectorySync.parentOf(file);
            }
        }
    }

    /// Fails if one of the files is in use, or is not a state file. Changes nothing.
    public static void requireDeletable(List<Path> files) throws IOException {
        for (Path file : files) {
            if (Files.exists(file)) {
                if (!Files.isRegularFile(file)
                        || new StateCopy(file, (_, plain) -> plain).read().isOtherFile()) {
                    throw new IOException(
                            "cannot replace %s: it is not a quorum's state file. Move it away, or name another"
                                    .formatted(file));
                }
                FileDevice.open(FileOptions.of(file)).close();
            }
        }
    }
}
