package dev.lockstep.block.intent;

import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.FileCalls;
import java.io.IOException;
import java.nio.file.FileSystemException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The name of an open bitmap, and the file that it led to at the opening. Thread-safe.
final class BitmapPath {
    private final Path name;

    /// The path without links, or null if the bitmap is not a regular file.
    private final @Nullable Path realPath;

    /// Whether a call of [#delete] has found the file. Set before the file is deleted.
    private volatile boolean wasFound;

    BitmapPath(Path name) {
        this.name = name;
        realPath = resolve(name);
    }

    private static @Nullable Path resolve(Path name) {
        try {
            return Files.isRegularFile(name) ? name.toRealPath() : null;
        } catch (IOException _) {
            return null;
        }
    }

    /// Durably deletes the file, so that no later process trusts it, and then its name if that is a link.
    ///
    /// @throws IOException also for a device, and for a missing file, which returns if its drive is mounted again
    void delete() throws IOException {
        Path file = realPath;
        if (file == null) {
            throw new FileSystemException(name.toString(), null, "it is not a regular file");
        }
        if (FileCalls.call(() -> Files.exists(file))) {
            wasFound = true;
        } else if (!wasFound) {
            throw new NoSuchFileException(file.toString());
        }
        for (Path each : List.of(file, name)) {
            FileCalls.run(() -> Files.deleteIfExists(each));
            DirectorySync.parentOf(each);
        }
    }

    @Override
    public String toString() {
        return name.toString();
    }
}
