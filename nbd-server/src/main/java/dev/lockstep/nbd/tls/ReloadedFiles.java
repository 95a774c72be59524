package dev.lockstep.nbd.tls;

import dev.lockstep.block.file.FileVersion;
import dev.lockstep.nbd.FailureLog;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A value loaded from files, and reloaded when one of them changes, appears or disappears. If a reload
/// fails, the previous value stays in use, and each later call tries again. Thread-safe.
public final class ReloadedFiles<T> {
    private static final Logger LOG = LoggerFactory.getLogger(ReloadedFiles.class);

    /// Loads the value from the current files.
    public interface Loader<T> {
        /// Reads the files.
        ///
        /// @throws IOException with a message that names the file
        T load() throws IOException;
    }

    /// The attributes by which a changed file is detected.
    private record Stamp(FileVersion version, long size) {}

    private final List<Path> files;
    private final Loader<T> loader;
    private final FailureLog failures = new FailureLog(LOG);

    /// Guards: stamps, value.
    private final ReentrantLock lock = new ReentrantLock();

    private List<@Nullable Stamp> stamps = List.of();
    private @Nullable T value;

    /// Does not read the files yet.
    public ReloadedFiles(List<Path> files, Loader<T> loader) {
        this.files = files;
        this.loader = loader;
    }

    /// Returns the value, reloading it first if the files have changed.
    ///
    /// @throws IOException if no load has succeeded yet
    public T current() throws IOException {
        lock.lock();
        try {
            List<@Nullable Stamp> now =
                    files.stream().<@Nullable Stamp>map(ReloadedFiles::stamp).toList();
            T old = value;
            if (old != null && now.equals(stamps)) {
                return old;
            }
            try {
                T made = loader.load();
                stamps = now;
                value = made;
                return made;
            } catch (IOException e) {
                if (old == null) {
                    throw e;
                }
                failures.error(now, e.getMessage() + "; the previous contents remain in use until that is corrected");
                return old;
            }
        } finally {
            lock.unlock();
        }
    }

    private static @Nullable Stamp stamp(Path file) {
        try {
            return new Stamp(FileVersion.of(file), Files.size(file));
        } catch (IOException _) {
            return null;
        }
    }
}
