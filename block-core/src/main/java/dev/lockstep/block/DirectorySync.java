package dev.lockstep.block;

import java.io.IOException;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;

/// Syncs a directory, which makes the creation, renaming or deletion of a file durable.
public final class DirectorySync {
    private DirectorySync() {}

    /// Syncs the directory that contains `file`.
    public static void parentOf(Path file) throws IOException {
        withMetadata(file.toAbsolutePath().resolveSibling(""));
    }

    /// Calls [#parentOf], unless this user may only create files in the directory, or it has been deleted.
    public static void parentIfReadable(Path file) throws IOException {
        if (FileCalls.call(() -> Files.isReadable(file.toAbsolutePath().resolveSibling("")))) {
            parentOf(file);
        }
    }

    /// Syncs a file or a directory including its modification time, which a flush does not make durable.
    public static void withMetadata(Path path) throws IOException {
        FileCalls.run(() -> {
            try (FileChannel channel = FileChannel.open(path, StandardOpenOption.READ)) {
                channel.force(true);
            }
        });
    }
}
