package dev.lockstep.block.file;

import dev.lockstep.block.DirectorySync;
import java.io.IOException;
import java.nio.file.Path;

/// Syncs a directory.
///
/// @deprecated use `FileChannel.force` on the directory
@Deprecated
public final class FolderSync {
    private FolderSync() {}

    /// Syncs the directory that contains `file`.
    public static void around(Path file) throws IOException {
        DirectorySync.parentOf(file);
    }
}
