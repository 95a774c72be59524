package dev.lockstep.backup;

import dev.lockstep.block.Closer;
import dev.lockstep.block.Simulation;
import dev.lockstep.block.file.ByteLocks;
import java.io.Closeable;
import java.io.IOException;
import java.nio.file.FileAlreadyExistsException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The lock of a repository in a directory, which several hosts may share.
///
/// Byte 0 of the file `lock` is held by writers, and byte 1 is shared by readers. That lock cannot stop a host that
/// has lost it, and a hung host never releases it. So a writer also has a ticket: an empty file whose time it renews.
/// A new writer deletes all other tickets and unfinished manifests. The old writer checks its ticket between writing a
/// manifest and renaming it, so either the check or the rename fails.
///
/// A reader locks its byte and then reads the manifest. A writer replaces the manifest, and tests that byte before it
/// deletes or replaces an image. So either the reader does not see the image, or the writer sees the reader.
final class DirectoryLock implements Closeable {
    /// The names of tickets and unfinished manifests. Format 2 had no random part.
    private static final String TEMPORARY = "manifest\\.json(\\.[0-9a-f]{16})?\\.(writer|new)";

    private static final int WRITER_BYTE = 0;
    private static final int READER_BYTE = 1;

    private final Path directory;
    private final RepositoryFiles files;
    private final String token = Manifest.randomId(16);
    private final Closer resources = new Closer();
    private @Nullable ByteLocks locks;

    DirectoryLock(Path directory, RepositoryFiles files) {
        this.directory = directory;
        this.files = files;
    }

    /// Returns a random name that distinguishes this writer's files.
    String token() {
        return token;
    }

    /// Returns where this writer prepares a manifest.
    Path newManifest() {
        return directory.resolve("%s.%s.new".formatted(Manifest.FILE, token));
    }

    private Path ticket() {
        return directory.resolve("%s.%s.writer".formatted(Manifest.FILE, token));
    }

    void acquire(Repository.Access access) throws IOException {
        Path file = directory.resolve("lock");
        if (access == Repository.Access.READ) {
            // A copy may lack the file, and may be on read-only storage.
            if (Files.exists(file)) {
                ByteLocks shared = resources.add(Simulation.track(new ByteLocks(file, false)));
                // Only the prune of an earlier release locks this byte exclusively.
                while (!shared.tryLock(READER_BYTE)) {
                    Interruption.pause(Duration.ofSeconds(1));
                }
            }
            return;
        }
        boolean locked = tryLock(file);
        Path _ = RepositoryFiles.createOwned(ticket());
        resources.add((Closeable) this::deleteTicket);
        if (!locked && hasExpiredHolder()) {
            files.delete(file);
            locked = tryLock(file);
        }
        if (!locked) {
            throw RepositoryBusyException.inUse(directory);
        }
        resources.add(new Heartbeat(() -> Files.write(ticket(), new byte[0], StandardOpenOption.TRUNCATE_EXISTING)));
        for (List<Path> others = others(); !others.isEmpty(); others = others()) {
            require();
            for (Path other : others) {
                files.delete(other);
            }
        }
    }

    private boolean tryLock(Path file) throws IOException {
        try {
            if (!Files.exists(file)) {
                Path _ = RepositoryFiles.createOwned(file);
            }
        } catch (FileAlreadyExistsException _) {
            // Another command has just created it.
        }
        locks = resources.add(Simulation.track(new ByteLocks(file, true)));
        return locks.tryLock(WRITER_BYTE);
    }

    /// Returns whether a command is reading the repository. Requires write access.
    boolean hasReaders() throws IOException {
        return Objects.requireNonNull(locks).isLockedByOthers(READER_BYTE);
    }

    /// Compares the tickets' times with that of this new one, which the same file server has set.
    private boolean hasExpiredHolder() throws IOException {
        try {
            Instant limit = Files.getLastModifiedTime(ticket()).toInstant().minus(Storage.LEASE);
            List<Path> others = others().stream()
                    .filter(file -> file.toString().endsWith(".writer"))
                    .toList();
            for (Path other : others) {
                if (Files.getLastModifiedTime(other).toInstant().isAfter(limit)) {
                    return false;
                }
            }
            return !others.isEmpty();
        } catch (NoSuchFileException _) {
            return false;
        }
    }

    private List<Path> others() throws IOException {
        try (Stream<Path> all = Files.list(directory)) {
            return all.filter(file -> file.getFileName().toString().matches(TEMPORARY) && !file.equals(ticket()))
                    .toList();
        }
    }

    /// Throws if another writer has taken over. Opening the ticket bypasses the attribute cache of NFS.
    void require() throws IOException {
        try {
            Files.newInputStream(ticket()).close();
        } catch (NoSuchFileException _) {
            throw RepositoryBusyException.takenOver(directory);
        }
    }

    private void deleteTicket() {
        try {
            files.delete(newManifest());
            files.delete(ticket());
        } catch (IOException _) {
            // The next writer deletes them.
        }
    }

    @Override
    public void close() throws IOException {
        resources.close();
    }
}
