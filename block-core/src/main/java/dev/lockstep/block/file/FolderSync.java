package dev.lockstep.block.file;

import java.io.IOException;
import java.nio.channels.FileChannel;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;

/// Syncs a directory, which makes the creation, renaming or deletion of a file durable.
public final class FolderSync {
    private FolderSync() {}

    /// Syncs the directory that contains `file`.
    public static void around(Path file) throws IOException {
        Path directory = file.toAbsolutePath().resolveSibling("");
        try (FileChannel channel = FileChannel.open(directory, StandardOpenOption.READ)) {
            channel.force(true);
        }
    }
}
