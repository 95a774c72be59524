package dev.lockstep.backup;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Closer;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.Qcow2Options;
import java.io.IOException;
import java.nio.channels.FileChannel;
import java.nio.channels.FileLock;
import java.nio.channels.OverlappingFileLockException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// A locked backup directory: its manifest and its images. Used by one thread at a time.
///
/// An image is written as `FILE.REPOSITORY.new`. While a commit adds, replaces or removes it, it is staged as
/// `FILE.REPOSITORY.CHECKSUM`. The manifest on disk decides whether a staged file becomes `FILE` or is garbage. Garbage
/// therefore always has the repository's random ID in its name, and no other file is ever cleaned up.
/// @hidden
public final class Repository implements AutoCloseable {
    private static final String NEW_MANIFEST = Manifest.FILE + ".new";

    /// With less free space than this, a failed commit is attributed to a full file system.
    private static final long FULL_BYTES = 1 << 20;

    /// What a command does with the repository, which decides what may run beside it.
    public enum Access {
        /// Reads images, and changes nothing. Excludes `PRUNE`.
        READ,
        /// Adds a backup or edits the manifest. Excludes other writers.
        WRITE,
        /// Has the rights of `WRITE`, and creates the repository if needed.
        CREATE,
        /// Replaces and deletes images. Excludes everything else.
        PRUNE
    }

    private final Path directory;
    private final RepositoryFiles files;
    private final List<FileDevice> temporaries = new ArrayList<>();

    private final @Nullable EncryptionKey key;
    private final Closer locks = new Closer();
    private Manifest manifest;

    /// @param key unlocks encrypted images; null if the user gave none
    public Repository(Path directory, Access access, RepositoryFiles files, @Nullable EncryptionKey key)
            throws IOException {
        this.directory = directory.toAbsolutePath();
        this.files = files;
        this.key = key;
        if (access == Access.CREATE) {
            prepareDirectory();
        } else {
            Manifest _ = readManifest(directory);
        }
        try {
            lock(access);
            if (access == Access.CREATE && !Files.exists(path(Manifest.FILE))) {
                store(Manifest.empty());
            }
            manifest = readManifest(directory);
        } catch (IOException e) {
            try (locks) {
                throw e;
            }
        }
    }

    /// Reads the manifest, which needs no lock.
    public static Manifest readManifest(Path directory) throws IOException {
        Path file = directory.resolve(Manifest.FILE);
        if (Files.notExists(file) || Files.isRegularFile(directory)) {
            throw new IOException(
                    "%s is not a backup repository: it has no %s. Mount its file system, or create it with `lockstep backup init`"
                            .formatted(directory, Manifest.FILE));
        }
        if (!Files.isReadable(file)) {
            throw new IOException("cannot read the repository %s: permission denied. Run the command as its owner"
                    .formatted(directory));
        }
        return Manifest.read(file);
    }

    private void prepareDirectory() throws IOException {
        if (!Files.isDirectory(directory)) {
            Files.createDirectories(
                    directory, PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rwx------")));
            files.syncDirectory(directory);
        } else if (!Files.exists(path(Manifest.FILE))
                && fileNames().stream().anyMatch(name -> name.matches(Manifest.IMAGE_NAME))) {
            throw new IOException(
                    "cannot create a repository in %s: it has backup images but no %s. Put the manifest back, or use another directory"
                            .formatted(directory, Manifest.FILE));
        }
    }

    /// Byte 0 of the lock file is held by writers, byte 1 is shared by readers.
    private void lock(Access access) throws IOException {
        Path file = path("lock");
        if (!Files.exists(file)) {
            if (access == Access.READ) {
                // A copy without the lock file, which may be on read-only storage.
                return;
            }
            Path _ = RepositoryFiles.createOwned(file);
        }
        FileChannel channel = locks.add(
                FileChannel.open(file, access == Access.READ ? StandardOpenOption.READ : StandardOpenOption.WRITE));
        FileLock held;
        try {
            held = switch (access) {
                case READ -> channel.tryLock(1, 1, true);
                case WRITE, CREATE -> channel.tryLock(0, 1, false);
                case PRUNE -> channel.tryLock(0, 2, false);
            };
        } catch (OverlappingFileLockException _) {
            held = null;
        }
        if (held == null) {
            throw new IOException(
                    "the repository %s is in use by another backup command; try again when it has finished"
                            .formatted(directory));
        }
    }

    public Manifest manifest() {
        return manifest;
    }

    public Path path(String file) {
        return directory.resolve(file);
    }

    /// Returns the ID for a new backup. It skips the IDs of files that the manifest does not list.
    public int nextId() throws IOException {
        List<String> names = fileNames();
        int id = manifest.nextId();
        while (isTaken(id, names)) {
            id++;
        }
        return id;
    }

    private static boolean isTaken(int id, List<String> names) {
        return names.stream().anyMatch(name -> name.startsWith(Manifest.filePrefix(id)));
    }

    /// Creates the empty file of a new image.
    public BlockDevice createTemporary(String file) throws IOException {
        BlockDevice created = files.create(temporary(file));
        if (created instanceof FileDevice device) {
            temporaries.add(device);
        }
        return created;
    }

    /// Starts to write the new images to the drive, so that their final flush has little left to do.
    public void startWriteback() {
        temporaries.forEach(FileDevice::startWriteback);
    }

    /// Atomically and durably replaces the list of backups, adds or replaces images, and deletes the images that no
    /// backup needs.
    ///
    /// @param written images that are flushed and closed
    public void commit(List<Manifest.Backup> backups, List<NewImage> written) throws IOException, InterruptedException {
        Map<String, Manifest.Image> added = new HashMap<>();
        for (NewImage image : written) {
            Path file = temporary(image.file());
            Manifest.Image entry = new Manifest.Image(
                    image.backing(), Files.size(file), Verifier.sha256(file), image.compressed(), image.encrypted());
            files.rename(file, staged(image.file(), entry));
            added.put(image.file(), entry);
        }
        Manifest next = manifest.with(backups, added);
        for (String file : droppedBy(next)) {
            if (Files.exists(path(file))) {
                files.rename(path(file), staged(file, manifest.image(file)));
            }
        }
        store(next);
        cleanUp();
    }

    /// Removes all other backups. If the file system has no space even for the new manifest, their images are deleted
    /// first.
    public void retain(List<Manifest.Backup> backups) throws IOException, InterruptedException {
        try {
            commit(backups, List.of());
        } catch (IOException e) {
            if (!isFull(e)) {
                throw e;
            }
            for (String file : droppedBy(manifest.with(backups, Map.of()))) {
                files.delete(locate(file));
            }
            // Some file systems release the space only with their next commit.
            files.syncDirectory(path(Manifest.FILE));
            commit(backups, List.of());
        }
    }

    private boolean isFull(IOException failure) throws IOException {
        return String.valueOf(failure.getMessage()).matches(".*(No space left|quota exceeded).*")
                || Files.getFileStore(directory).getUsableSpace() < FULL_BYTES;
    }

    private List<String> droppedBy(Manifest next) {
        return manifest.images().keySet().stream()
                .filter(file -> !next.images().containsKey(file))
                .toList();
    }

    private void store(Manifest next) throws IOException {
        Path temporary = path(NEW_MANIFEST);
        files.write(temporary, next.toBytes());
        files.syncDirectory(temporary);
        files.rename(temporary, path(Manifest.FILE));
        files.syncDirectory(temporary);
    }

    /// Completes or undoes an unfinished commit, and deletes this repository's temporary files. Requires write access.
    public void cleanUp() throws IOException {
        // A commit that reported an error may still have replaced the manifest.
        manifest = readManifest(directory);
        files.syncDirectory(path(Manifest.FILE));
        for (String file : manifest.images().keySet()) {
            Path current = locate(file);
            if (!current.equals(path(file))) {
                files.rename(current, path(file));
                files.syncDirectory(current);
            }
        }
        String garbage = "%s\\.%s\\.(new|[0-9a-f]{16})".formatted(Manifest.IMAGE_NAME, manifest.repository());
        for (String name : fileNames()) {
            if (name.equals(NEW_MANIFEST) || name.matches(garbage)) {
                files.delete(path(name));
            }
        }
    }

    private Path temporary(String file) {
        return path("%s.%s.new".formatted(file, manifest.repository()));
    }

    private Path staged(String file, Manifest.Image image) {
        return path(
                "%s.%s.%s".formatted(file, manifest.repository(), image.sha256().substring(0, 16)));
    }

    /// Returns where a listed image is, which after an unfinished commit is its staged name.
    public Path locate(String file) {
        Manifest.Image image = manifest.image(file);
        // Format 1 staged files without the repository's ID.
        return Stream.of(staged(file, image), path(file + "." + image.sha256().substring(0, 16)))
                .filter(Files::exists)
                .findFirst()
                .orElse(path(file));
    }

    private List<String> fileNames() throws IOException {
        try (Stream<Path> all = Files.list(directory)) {
            return all.map(file -> file.getFileName().toString()).sorted().toList();
        }
    }

    /// Returns the qcow2 files that the manifest does not list, such as those of a newer manifest.
    public List<String> unlistedImages() throws IOException {
        return fileNames().stream()
                .filter(name -> name.endsWith(".qcow2") && !manifest.images().containsKey(name))
                .toList();
    }

    public boolean hasKey() {
        return key != null;
    }

    /// Returns the key for an encrypted image, or throws if the user gave none.
    public EncryptionKey key(String file) throws IOException {
        if (key == null) {
            throw new IOException("%s is encrypted; pass --key-file".formatted(file));
        }
        return key;
    }

    /// Checks that the key unlocks a listed image, if that is encrypted.
    public void checkKey(String file) throws IOException {
        try (Closer resources = new Closer()) {
            Qcow2Options _ = options(file, openFile(locate(file), resources));
        }
    }

    /// Opens a listed image read-only, with the backing files that the manifest lists for it.
    ///
    /// @param resources receives the images, for closing
    public Gate openChain(String top, Closer resources) throws IOException {
        Gate below = null;
        for (String file : manifest.chain(top).reversed()) {
            Gate storage = openFile(locate(file), resources);
            below = Gate.readOnly(resources.add(Qcow2Device.open(storage, below, null, options(file, storage), true)));
        }
        return Objects.requireNonNull(below);
    }

    public static Gate openFile(Path file, Closer resources) throws IOException {
        return Gate.readOnly(resources.add(FileDevice.open(FileOptions.of(file).asReadOnly())));
    }

    private Qcow2Options options(String file, Gate storage) throws IOException {
        return manifest.image(file).encrypted() ? key(file).unlock(storage) : Qcow2Options.DEFAULTS;
    }

    /// Releases the lock. Images that are open stay readable.
    @Override
    public void close() throws IOException {
        locks.close();
    }
}
