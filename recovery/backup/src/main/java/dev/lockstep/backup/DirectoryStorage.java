package dev.lockstep.backup;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Simulation;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.AccessDeniedException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// A repository in a directory.
///
/// An image is written as `FILE.REPOSITORY.WRITER.new`, and then staged as `FILE.REPOSITORY.CHECKSUM`. The stored
/// manifest decides whether a staged file becomes `FILE` or is deleted. Only files with the repository's random ID in
/// their names, and those that the manifest lists as garbage, are ever deleted. While a command is reading, no
/// image is deleted or replaced, so a merged image keeps its staged name until a later clean-up.
///
/// A file system without space for a manifest can often still create empty files. The tombstone
/// `REPOSITORY.ID.removed` removes a backup from the stored manifest until the next one is written.
final class DirectoryStorage implements Storage {
    /// With less free space than this, a failed commit is attributed to a full file system.
    private static final long FULL_BYTES = 1 << 20;

    private static final String TOMBSTONE = ".removed";
    private static final int CLUSTER_BYTES = ImageLayout.CLUSTER_BYTES;
    private static final int PAGE_BYTES = 4096;

    /// Only this much of an image gets holes. Further ones would fragment it and save little.
    private static final long SPARSE_BYTES = 16 << 20;

    private final Path directory;
    private final RepositoryFiles files;
    private final DirectoryLock lock;

    DirectoryStorage(Path directory, RepositoryFiles files) {
        this.directory = directory.toAbsolutePath();
        this.files = files;
        lock = new DirectoryLock(this.directory, files);
    }

    @Override
    public void lock(Repository.Access access) throws IOException {
        if (access == Repository.Access.CREATE && !Files.isDirectory(directory)) {
            Files.createDirectories(
                    directory, PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rwx------")));
            files.syncDirectory(directory);
        }
        try {
            lock.acquire(access);
        } catch (IOException e) {
            if (!FileErrors.isLackOfSpace(e)) {
                throw e;
            }
            throw new IOException(
                    ("cannot lock the repository %s: its file system has no space even for an empty file. Free some"
                                    + " space outside the repository, and repeat the command. `lockstep backup prune`"
                                    + " can then free more")
                            .formatted(directory),
                    e);
        }
    }

    @Override
    public @Nullable Manifest readManifest() throws IOException {
        Path file = path(Manifest.FILE);
        Simulation.access(file, 0);
        if (Files.notExists(file) || Files.isRegularFile(directory)) {
            return null;
        }
        if (!Files.isReadable(file)) {
            throw new IOException("cannot read the repository %s: permission denied. Run the command as its owner"
                    .formatted(directory));
        }
        // A tombstone is deleted only after the manifest has been replaced, so tombstones are listed first.
        List<String> tombstones = tombstones();
        Manifest stored = Manifest.read(Files.readAllBytes(file), file.toString());
        // An earlier release may have pinned a backup that has a tombstone.
        List<Manifest.Backup> listed = stored.only(
                        it -> it.pinned() || !tombstones.contains(tombstone(stored, it.id())))
                .backups();
        return listed.equals(stored.backups()) ? stored : stored.with(listed, Map.of());
    }

    /// Returns the name of the tombstone for a backup ID.
    static String tombstone(Manifest manifest, int id) {
        return manifest.repository() + "." + id + TOMBSTONE;
    }

    private List<String> tombstones() {
        String[] names = directory.toFile().list((_, name) -> name.endsWith(TOMBSTONE));
        return names == null ? List.of() : List.of(names);
    }

    @Override
    public void verifyManifest() throws IOException {
        try (BlockDevice file = openFile(path(Manifest.FILE))) {
            ByteBuffer cached = ByteBuffer.allocate(Math.toIntExact(file.size()));
            ByteBuffer stored = ByteBuffer.allocate(cached.capacity());
            file.read(0, cached);
            PageCache.bypassing(() -> file.read(0, stored));
            if (!cached.flip().equals(stored.flip())) {
                throw new IOException(
                        "%s is damaged on its drive, and intact only in this host's memory. Take a backup on this host now, which rewrites it, and check the drive"
                                .formatted(path(Manifest.FILE)));
            }
        }
    }

    @Override
    public long freeBytes() {
        // Some FUSE file systems report no size.
        return directory.toFile().getTotalSpace() == 0
                ? Long.MAX_VALUE
                : directory.toFile().getUsableSpace();
    }

    @Override
    public void writeManifest(Manifest manifest) throws IOException {
        publish(Manifest.FILE, manifest.toBytes());
        for (String name : tombstones()) {
            if (name.startsWith(manifest.repository() + ".")
                    && manifest.backups().stream()
                            .noneMatch(it -> !it.pinned() && name.equals(tombstone(manifest, it.id())))) {
                files.delete(path(name));
            }
        }
    }

    /// Writes a file atomically and durably, unless another writer has taken over.
    private void publish(String name, byte[] bytes) throws IOException {
        Path temporary = lock.newManifest();
        files.write(temporary, bytes);
        files.syncDirectory(temporary);
        lock.require();
        rename(temporary, path(name));
        files.syncDirectory(temporary);
    }

    private void rename(Path from, Path to) throws IOException {
        try {
            files.rename(from, to);
        } catch (NoSuchFileException e) {
            lock.require();
            throw e;
        }
    }

    @Override
    public List<String> names() throws IOException {
        Simulation.access(directory, 0);
        try (Stream<Path> all = Files.list(directory)) {
            return all.map(file -> file.getFileName().toString()).sorted().toList();
        }
    }

    @Override
    public boolean replacesImages() {
        return true;
    }

    @Override
    public long length(Manifest manifest, String file) throws IOException {
        return onImage(manifest, file, Files::size);
    }

    @Override
    public BlockDevice open(Manifest manifest, String file) throws IOException {
        return Simulation.filter(directory, onImage(manifest, file, DirectoryStorage::openFile));
    }

    private interface FileCall<T> {
        T apply(Path file) throws IOException;
    }

    /// Applies a call to an image, which a writer may give its final name at the same time.
    private <T> T onImage(Manifest manifest, String file, FileCall<T> call) throws IOException {
        Path found = locate(manifest, file);
        try {
            return call.apply(found);
        } catch (IOException e) {
            if (found.equals(locate(manifest, file))) {
                throw e;
            }
            return call.apply(path(file));
        }
    }

    private static BlockDevice openFile(Path found) throws IOException {
        if (!Files.isRegularFile(found)) {
            throw new NoSuchFileException(found.toString());
        }
        if (!Files.isReadable(found)) {
            throw new AccessDeniedException(found.toString());
        }
        return FileDevice.open(FileOptions.of(found).asReadOnly());
    }

    @Override
    public Upload create(Manifest manifest, String file, long bytesMax) throws IOException {
        Path temporary = path("%s.%s.%s.new"
                .formatted(file, manifest.repository(), lock.token().substring(0, 8)));
        BlockDevice device = Simulation.filter(directory, files.create(temporary));
        Gate gate = new Gate(device);
        return new Upload() {
            @Override
            public void write(long offset, ByteBuffer chunk) throws IOException {
                gate.grow(offset + chunk.remaining());
                writeSparse(gate, offset, chunk);
            }

            @Override
            public void finish(Manifest.Image entry) throws IOException {
                if (gate.size() != entry.bytes()) {
                    gate.resize(entry.bytes());
                }
                gate.flush();
                device.close();
                rename(temporary, staged(manifest, file, entry));
            }

            @Override
            public void close() throws IOException {
                device.close();
            }
        };
    }

    /// Writes to a new file, and leaves a hole where at least the second half of a cluster is zero. Unused table
    /// entries and key slots would otherwise outweigh the data of a small increment.
    private static void writeSparse(Gate file, long offset, ByteBuffer source) throws IOException {
        ByteBuffer chunk = source.slice();
        int start = 0;
        for (int end = CLUSTER_BYTES; end <= chunk.limit() && offset < SPARSE_BYTES; end += CLUSTER_BYTES) {
            int used = end;
            while (used > end - CLUSTER_BYTES && Zeroes.fill(chunk, used - PAGE_BYTES, PAGE_BYTES)) {
                used -= PAGE_BYTES;
            }
            if (end - used >= CLUSTER_BYTES / 2) {
                file.write(offset + start, chunk.slice(start, used - start), WriteFlag.NONE);
                start = end;
            }
        }
        file.write(offset + start, chunk.position(start), WriteFlag.NONE);
    }

    @Override
    public List<String> cleanUp(Manifest manifest) throws IOException {
        // A file that is listed before the lock is confirmed cannot be that of a later writer.
        List<String> names = names();
        lock.require();
        files.syncDirectory(path(Manifest.FILE));
        boolean unread = !lock.hasReaders();
        for (String file : manifest.images().keySet()) {
            Path current = locate(manifest, file);
            if (!current.equals(path(file)) && (unread || !names.contains(file))) {
                rename(current, path(file));
                files.syncDirectory(current);
            }
        }
        String temporary =
                "%s\\.%s\\.(([0-9a-f]{8}\\.)?new|[0-9a-f]{16})".formatted(Manifest.IMAGE_NAME, manifest.repository());
        for (String name : names) {
            boolean unneeded = name.matches(temporary) || manifest.garbage().contains(name);
            if ((unneeded && (unread || name.endsWith(".new"))) || path(name).equals(lock.newManifest())) {
                files.delete(path(name));
            }
        }
        return unread ? List.of() : manifest.garbage();
    }

    @Override
    public boolean postponesMerges() throws IOException {
        return lock.hasReaders();
    }

    @Override
    public boolean makeSpace(IOException failure, Manifest manifest, Manifest next) throws IOException {
        if (!FileErrors.isLackOfSpace(failure) && Files.getFileStore(directory).getUsableSpace() >= FULL_BYTES) {
            return false;
        }
        for (Manifest.Backup removed :
                manifest.only(it -> !next.backups().contains(it)).backups()) {
            publish(tombstone(manifest, removed.id()), new byte[0]);
        }
        if (lock.hasReaders()) {
            return false;
        }
        for (String file : next.garbage()) {
            lock.require();
            files.delete(locate(manifest, file));
        }
        // Some file systems release the space only with their next commit.
        files.syncDirectory(path(Manifest.FILE));
        return true;
    }

    @Override
    public boolean contains(Path file) throws IOException {
        Path real = file.toRealPath();
        // A location has further repositories beside this one.
        return real.startsWith(directory.toRealPath())
                || (String.valueOf(real.getFileName()).matches(Manifest.IMAGE_NAME)
                        && Files.exists(real.resolveSibling(Manifest.FILE)));
    }

    private Path path(String file) {
        return directory.resolve(file);
    }

    private Path staged(Manifest manifest, String file, Manifest.Image image) {
        return path(
                "%s.%s.%s".formatted(file, manifest.repository(), image.sha256().substring(0, 16)));
    }

    /// Returns where an image is, which after an unfinished commit is its staged name.
    private Path locate(Manifest manifest, String file) {
        Manifest.Image image = manifest.images().get(file);
        if (image == null) {
            return path(file);
        }
        // Format 1 staged files without the repository's ID.
        return Stream.of(
                        staged(manifest, file, image),
                        path(file + "." + image.sha256().substring(0, 16)))
                .filter(Files::exists)
                .findFirst()
                .orElse(path(file));
    }

    @Override
    public void close() throws IOException {
        lock.close();
    }

    @Override
    public String toString() {
        return directory.toString();
    }
}
