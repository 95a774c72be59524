package dev.lockstep.block.intent;

import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.FileCalls;
import java.io.IOException;
import java.nio.file.FileSystemException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.Semaphore;
import org.jspecify.annotations.Nullable;

/// The name of an open bitmap, and the file that it led to at the opening. Thread-safe.
final class BitmapPath {
    private final Path name;

    /// The path without links, or null if the bitmap is not a regular file.
    private final @Nullable Path realPath;

    /// Admits one deletion at a time, so that another one does not find the file missing.
    private final Semaphore deleting = new Semaphore(1);

    private volatile boolean isUnlinked;

    /// Whether the unlinking is durable. Guarded by `deleting`.
    private boolean isDeleted;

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
        deleting.acquireUninterruptibly();
        try {
            if (!isDeleted) {
                FileCalls.run(() -> Files.delete(file));
                isUnlinked = true;
                DirectorySync.parentOf(file);
                isDeleted = true;
            }
        } finally {
            deleting.release();
        }
        if (FileCalls.call(() -> Files.deleteIfExists(name))) {
            DirectorySync.parentOf(name);
        }
    }

    boolean isUnlinked() {
        return isUnlinked;
    }

    @Override
    public String toString() {
        return name.toString();
    }
}
