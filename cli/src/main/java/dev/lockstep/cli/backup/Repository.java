package dev.lockstep.cli.backup;

import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Options;
import dev.lockstep.cli.common.Failure;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.OpenImage;
import java.io.IOException;
import java.io.InputStream;
import java.nio.channels.FileChannel;
import java.nio.channels.FileLock;
import java.nio.channels.OverlappingFileLockException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.PosixFilePermissions;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// A locked backup directory: its manifest and its images. Used by one thread.
final class Repository implements AutoCloseable {
    private static final String MANIFEST = "manifest.json";

    /// What a command does with the repository, which decides what may run beside it.
    enum Access {
        /// Reads images. Excludes `PRUNE`.
        READ,
        /// Adds a backup, and creates the repository if needed. Excludes another `ADD` and `PRUNE`.
        ADD,
        /// Replaces and deletes images. Excludes everything else.
        PRUNE
    }

    private final Path directory;
    private final RepositoryFiles files;
    private final FileChannel lock;
    private Manifest manifest;

    Repository(Path directory, Access access, RepositoryFiles files) throws IOException {
        this.directory = directory.toAbsolutePath();
        this.files = files;
        if (access == Access.ADD) {
            prepareDirectory();
        } else {
            Manifest _ = readManifest(directory);
        }
        Path lockFile = directory.resolve("lock");
        lock = access == Access.READ && Files.exists(lockFile)
                ? FileChannel.open(lockFile)
                : FileChannel.open(
                        lockFile, StandardOpenOption.CREATE, StandardOpenOption.READ, StandardOpenOption.WRITE);
        try {
            lock(access);
            if (!Files.exists(path(MANIFEST))) {
                store(Manifest.empty());
            }
            manifest = readManifest(directory);
            finishReplacements();
        } catch (IOException e) {
            try (lock) {
                throw e;
            }
        }
    }

    /// Reads the manifest, which needs no lock.
    static Manifest readManifest(Path directory) throws IOException {
        if (!Files.exists(directory.resolve(MANIFEST))) {
            throw new IOException(
                    Files.isDirectory(directory) && !Files.isExecutable(directory)
                            ? "cannot read the repository %s: permission denied".formatted(directory)
                            : "%s is not a backup repository: it has no %s. `lockstep backup run` creates one"
                                    .formatted(directory, MANIFEST));
        }
        return Manifest.read(directory.resolve(MANIFEST));
    }

    private void prepareDirectory() throws IOException {
        if (!Files.isDirectory(directory)) {
            Files.createDirectories(
                    directory, PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rwx------")));
            files.syncDirectory(directory);
        } else if (!Files.exists(path(MANIFEST)) && !imageFiles().isEmpty()) {
            throw new IOException(
                    "cannot create a repository in %s: it has backup images but no %s. Put the manifest back, or use another directory"
                            .formatted(directory, MANIFEST));
        }
    }

    /// Byte 0 of the lock file is held by writers, byte 1 is shared by readers.
    private void lock(Access access) throws IOException {
        FileLock held;
        try {
            held = switch (access) {
                case READ -> lock.tryLock(1, 1, true);
                case ADD -> lock.tryLock(0, 1, false);
                case PRUNE -> lock.tryLock(0, 2, false);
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

    Manifest manifest() {
        return manifest;
    }

    Path path(String file) {
        return directory.resolve(file);
    }

    /// Replaces the manifest atomically and durably. The files that it names must be flushed.
    void commit(Manifest next) throws IOException {
        store(next);
        manifest = next;
        finishReplacements();
    }

    private void store(Manifest next) throws IOException {
        Path temporary = path(MANIFEST + ".new");
        files.write(temporary, next.toBytes());
        files.syncDirectory(temporary);
        files.rename(temporary, path(MANIFEST));
        files.syncDirectory(temporary);
    }

    /// Replaces an image, under the same name, by a finished file with the same disk contents.
    ///
    /// The new file is first named after its checksum. Once the manifest has that checksum, any
    /// later command can complete the replacement.
    void replace(String file, String finished, @Nullable String backing) throws IOException {
        Manifest.Image image = describe(finished, backing);
        files.rename(path(finished), replacement(file, image));
        commit(manifest.with(manifest.backups(), Map.of(file, image)));
    }

    private Path replacement(String file, Manifest.Image image) {
        return path(file + "." + image.sha256().substring(0, 16));
    }

    private void finishReplacements() throws IOException {
        for (Map.Entry<String, Manifest.Image> image : manifest.images().entrySet()) {
            Path pending = replacement(image.getKey(), image.getValue());
            if (Files.exists(pending)) {
                try {
                    files.rename(pending, path(image.getKey()));
                } catch (NoSuchFileException _) {
                    // Another reader has just renamed it.
                }
                files.syncDirectory(pending);
            }
        }
    }

    /// Deletes the image files that the manifest on disk does not name.
    void deleteUnlisted() throws IOException {
        // A commit that reported an error may still have replaced the manifest.
        manifest = readManifest(directory);
        files.syncDirectory(path(MANIFEST));
        finishReplacements();
        for (String file : imageFiles()) {
            if (!manifest.images().containsKey(file)) {
                files.delete(path(file));
            }
        }
    }

    private List<String> imageFiles() throws IOException {
        try (Stream<Path> all = Files.list(directory)) {
            return all.map(file -> file.getFileName().toString())
                    .filter(name -> name.matches(Manifest.IMAGE_NAME + "(\\.new|\\.[0-9a-f]{16})?"))
                    .sorted()
                    .toList();
        }
    }

    NewImage createImage(String file, long sizeBytes, @Nullable String backing) throws IOException {
        return new NewImage(files, path(file), sizeBytes, backing);
    }

    /// Opens an image with its backing chain, read-only.
    static OpenImage openImage(Path file) throws IOException {
        Options tree = Options.EMPTY
                .with("driver", "qcow2")
                .with("file.driver", "file")
                .with("file.filename", file.toString());
        return OpenImage.open(tree, Inherited.NOTHING.withReadOnly(true), Drivers.all());
    }

    /// Reads a whole file to compute its manifest entry.
    Manifest.Image describe(String file, @Nullable String backing) throws IOException {
        try (InputStream bytes = Files.newInputStream(path(file))) {
            MessageDigest digest = MessageDigest.getInstance("SHA-256");
            byte[] buffer = new byte[1 << 20];
            long length = 0;
            for (int count = bytes.read(buffer); count >= 0; count = bytes.read(buffer)) {
                digest.update(buffer, 0, count);
                length += count;
            }
            return new Manifest.Image(backing, length, HexFormat.of().formatHex(digest.digest()));
        } catch (NoSuchAlgorithmException e) {
            throw new IllegalStateException(e);
        }
    }

    /// Returns what is wrong with an image, or null.
    ///
    /// @param thorough whether to compare the checksum, rather than only the length
    @Nullable
    String damage(String file, boolean thorough) {
        Manifest.Image expected = manifest.image(file);
        try {
            long bytes = Files.size(path(file));
            if (bytes != expected.bytes()) {
                return "%s has %d bytes instead of %d".formatted(file, bytes, expected.bytes());
            }
            return !thorough || describe(file, expected.backing()).equals(expected)
                    ? null
                    : file + " does not match its checksum";
        } catch (NoSuchFileException _) {
            return file + " is missing";
        } catch (IOException e) {
            return "%s cannot be read (%s)".formatted(file, Failure.sentence(e));
        }
    }

    /// Returns the first damage among some images, or null.
    @Nullable
    String damage(List<String> chain, boolean thorough) {
        return chain.stream()
                .map(file -> damage(file, thorough))
                .filter(Objects::nonNull)
                .findFirst()
                .orElse(null);
    }

    @Override
    public void close() throws IOException {
        lock.close();
    }
}
