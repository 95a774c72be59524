package dev.lockstep.backup;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Budgets;
import dev.lockstep.block.Closer;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.Qcow2Options;
import dev.lockstep.block.raw.RawDevice;
import java.io.IOException;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// A locked repository: its manifest and its images. Used by one thread at a time.
public final class Repository implements AutoCloseable {
    /// The longest backing chain. It bounds the open files and the memory of a restore.
    public static final int CHAIN_MAX = 100;

    /// The L2 tables that the images of a chain cache together.
    private static final long CHAIN_CACHE_BYTES = Budgets.TABLE_CACHE;

    /// What a command does with the repository, which decides what may run beside it.
    public enum Access {
        /// Reads images. Runs beside any other command, whose deletions it defers.
        READ,
        /// Adds a backup or edits the manifest. Excludes other writers.
        WRITE,
        /// Has the rights of `WRITE`, and creates the repository if needed.
        CREATE,
        /// Replaces and deletes images. Excludes other writers.
        PRUNE
    }

    private final Storage storage;
    private final @Nullable EncryptionKey key;
    private Manifest manifest;
    private UnaryOperator<BlockDevice> readFilter = UnaryOperator.identity();

    /// Opens a repository.
    ///
    /// @param key unlocks encrypted images, and encrypts new ones; null if the user gave none
    /// @throws RepositoryBusyException if another command excludes this access
    public static Repository open(Location location, Access access, @Nullable EncryptionKey key) throws IOException {
        return new Repository(location.storage(), access, key);
    }

    /// Opens a repository for a frequent look at its newest images. On S3 this takes no reader's lease, which would
    /// leave an object or a locked version behind in many buckets.
    public static Repository inspect(Location location) throws IOException {
        Storage storage = location.storage();
        return new Repository(storage, storage.replacesImages() ? Access.READ : null, null);
    }

    /// Opens a directory through the given file operations.
    public Repository(Path directory, Access access, RepositoryFiles files, @Nullable EncryptionKey key)
            throws IOException {
        this(new DirectoryStorage(directory, files), access, key);
    }

    /// @param access null to take no lock
    Repository(Storage storage, @Nullable Access access, @Nullable EncryptionKey key) throws IOException {
        this.storage = storage;
        this.key = key;
        // Nothing is written to a location that cannot be used.
        Manifest _ = access == Access.CREATE ? storage.readManifest() : read(storage);
        try {
            if (access != null) {
                storage.lock(access);
            }
            if (access == Access.CREATE && storage.readManifest() == null) {
                create(storage);
            }
            manifest = read(storage);
        } catch (IOException | RuntimeException e) {
            try (storage) {
                throw e;
            }
        }
    }

    private static void create(Storage storage) throws IOException {
        if (storage.names().stream().anyMatch(name -> name.matches(Manifest.IMAGE_NAME))) {
            throw new IOException(
                    "cannot create a repository in %s: it has backup images but no %s. Put the manifest back, or use another location"
                            .formatted(storage, Manifest.FILE));
        }
        storage.writeManifest(Manifest.empty());
    }

    /// Reads the manifest, which needs no lock.
    public static Manifest readManifest(Location location) throws IOException {
        return read(location.storage());
    }

    /// Returns whether a location has a manifest.
    public static boolean exists(Location location) throws IOException {
        return location.storage().readManifest() != null;
    }

    private static Manifest read(Storage storage) throws IOException {
        Manifest stored = storage.readManifest();
        if (stored == null) {
            throw new IOException(
                    "%s is not a backup repository: it has no %s. %s, or create it with `lockstep backup init`"
                            .formatted(
                                    storage,
                                    Manifest.FILE,
                                    storage.replacesImages() ? "Mount its file system" : "Check the prefix"));
        }
        return stored;
    }

    public Manifest manifest() {
        return manifest;
    }

    Storage storage() {
        return storage;
    }

    /// Returns the ID for a new backup. It skips the IDs of unlisted files and of tombstones.
    public int nextId() throws IOException {
        List<String> names = storage.names();
        int id = manifest.nextId();
        while (isTaken(id, names) || names.contains(DirectoryStorage.tombstone(manifest, id))) {
            id++;
        }
        return id;
    }

    private static boolean isTaken(int id, List<String> names) {
        return names.stream().anyMatch(name -> name.startsWith(Manifest.filePrefix(id)));
    }

    /// Returns why a disk of a backup cannot be the base of an increment, or null if it can.
    ///
    /// @param name the disk's current name
    public @Nullable String chainObstacle(String name, Manifest.Disk previous)
            throws IOException, InterruptedException {
        int length = manifest.chain(previous.file()).size();
        if (length >= CHAIN_MAX) {
            return "the chain of %s has %d images; `lockstep backup prune` keeps it shorter".formatted(name, length);
        }
        if (manifest.image(previous.file()).encrypted() != hasKey()) {
            return "the last backup of %s is not encrypted".formatted(name);
        }
        Verifier verifier = new Verifier(this, Verifier.Depth.LENGTH);
        String damage = verifier.damage(previous.file());
        return damage == null && verifier.archived(previous.file()) != null
                ? "the chain of %s has archived images".formatted(name)
                : damage;
    }

    /// Prepares for new images, so that a later writer can remove them if this one dies.
    void announce(int id, List<String> files) throws IOException {
        if (!storage.replacesImages()) {
            store(manifest.withGarbage(
                    id,
                    Stream.concat(manifest.garbage().stream(), files.stream()).toList()));
        }
    }

    /// Starts a new image, which counts once it is finished and committed.
    ImageWriter create(NewImage image) throws IOException {
        Closer resources = new Closer();
        try {
            Upload upload =
                    resources.add(storage.create(manifest, image.file(), ImageLayout.bytesMax(image.sizeBytes())));
            return new ImageWriter(image, upload, image.encrypted() ? key(image.file()) : null, resources);
        } catch (IOException | RuntimeException e) {
            try (resources) {
                throw e;
            }
        }
    }

    /// Atomically and durably replaces the list of backups, adds or replaces images, and deletes the images that no
    /// backup needs.
    ///
    /// @param written finished images by file name
    void commit(List<Manifest.Backup> backups, Map<String, Manifest.Image> written) throws IOException {
        store(manifest.with(backups, written));
        cleanUp();
    }

    private void store(Manifest next) throws IOException {
        storage.writeManifest(next);
        manifest = next;
    }

    /// Sets whether prune keeps a backup regardless of the retention.
    public void pin(int id, boolean pinned) throws IOException {
        commit(
                manifest.backups().stream()
                        .map(backup -> backup.id() == id ? backup.withPinned(pinned) : backup)
                        .toList(),
                Map.of());
    }

    /// Removes all other backups. If the file system has no space even for the new manifest, they are removed without
    /// it, and their images deleted first.
    void retain(List<Manifest.Backup> backups) throws IOException {
        Manifest before = manifest;
        try {
            commit(backups, Map.of());
        } catch (IOException e) {
            if (!storage.makeSpace(e, before, before.with(backups, Map.of()))) {
                throw e;
            }
            commit(backups, Map.of());
        }
    }

    /// Completes or undoes an unfinished commit, and deletes this repository's garbage. Requires write access.
    public void cleanUp() throws IOException {
        // A commit that reported an error may still have replaced the manifest.
        Manifest stored = read(storage);
        List<String> remaining = storage.cleanUp(stored);
        manifest = stored;
        if (!stored.garbage().equals(remaining)) {
            manifest = stored.withGarbage(stored.lastId(), remaining);
            try {
                storage.writeManifest(manifest);
            } catch (IOException e) {
                // Listing deleted garbage does no harm, and a prune must be able to free more space.
                if (!storage.replacesImages() || !FileErrors.isLackOfSpace(e)) {
                    throw e;
                }
            }
        }
    }

    /// Returns the qcow2 files that the manifest does not list, such as those of a newer manifest.
    public List<String> unlistedImages() throws IOException {
        return storage.names().stream()
                .filter(name -> name.endsWith(".qcow2")
                        && !manifest.images().containsKey(name)
                        && !manifest.garbage().contains(name))
                .toList();
    }

    public boolean hasKey() {
        return key != null;
    }

    /// Returns the key for an encrypted image, or throws if the user gave none.
    private EncryptionKey key(String file) throws IOException {
        if (key == null) {
            throw new IOException("%s is encrypted; pass --key-file".formatted(file));
        }
        return key;
    }

    /// Checks that the key unlocks a listed image, if that is encrypted.
    public void checkKey(String file) throws IOException {
        try (Closer resources = new Closer()) {
            Qcow2Options _ = options(file, openFile(file, resources), 1);
        }
    }

    /// Ensures that a repository with encrypted images gets no backup in plain text or under another key.
    public void checkKey() throws IOException, InterruptedException {
        checkKey(manifest.encryptedImages(null));
    }

    /// Checks the key against the newest readable one of the [Manifest#encryptedImages].
    public void checkKey(List<String> encrypted) throws IOException, InterruptedException {
        if (!encrypted.isEmpty() && !hasKey()) {
            throw new IOException("the repository is encrypted; pass --encrypt and --key-file, or use another one");
        }
        Verifier verifier = new Verifier(this, Verifier.Depth.CHECKSUM);
        for (String file : encrypted.reversed()) {
            try {
                checkKey(file);
                return;
            } catch (IOException e) {
                // A damaged or archived image must not prevent the backup that replaces it.
                if (verifier.damage(file) == null && storage.archived(file) == null) {
                    throw e;
                }
            }
        }
    }

    /// Opens a disk of a backup read-only, without comparing checksums. It stays readable after [#close].
    ///
    /// @param resources receives the images, for closing
    public Gate openDisk(Manifest.Disk disk, Closer resources) throws IOException {
        return Gate.readOnly(RawDevice.window(openChain(disk.file(), resources), 0, disk.sizeBytes()));
    }

    /// Verifies a backup's attachments, and returns them by name.
    public Map<String, byte[]> attachments(Manifest.Backup backup) throws IOException, InterruptedException {
        return Attachments.read(this, backup);
    }

    /// Opens a listed image read-only, with the backing files that the manifest lists for it.
    ///
    /// @param resources receives the images, for closing
    public Gate openChain(String top, Closer resources) throws IOException {
        return openLayers(manifest.chain(top), null, resources);
    }

    /// Opens consecutive images of a chain, given from the top down, without the backing file of the last one.
    Gate openLayers(List<String> files, @Nullable StreamingVerifier verifier, Closer resources) throws IOException {
        Gate below = null;
        for (String file : files.reversed()) {
            resources.add(storage.hold(file));
            Gate image = verifier == null
                    ? openFile(file, resources)
                    : verifier.observe(file, openUncached(file, resources));
            below = Gate.readOnly(
                    resources.add(Qcow2Device.open(image, below, null, options(file, image, files.size()), true)));
        }
        return Objects.requireNonNull(below);
    }

    /// Keeps the temporary copies of remote images out of the space that a restore needs.
    ///
    /// @param place a file or a directory on the target's file system; null if that could be any
    public void expectWrites(@Nullable Path place, long bytes) {
        Downloads downloads = storage.downloads();
        if (downloads != null) {
            downloads.expectWrites(place, bytes);
        }
    }

    /// Passes the reads of all images that are opened from now on through a filter, such as a rate limit.
    public void filterReads(UnaryOperator<BlockDevice> filter) {
        readFilter = filter;
    }

    Gate openFile(String file, Closer resources) throws IOException {
        return Gate.readOnly(readFilter.apply(resources.add(storage.open(manifest, file))));
    }

    /// Opens an image so that reads return what the storage holds. They use direct I/O. For file systems without that,
    /// the image's pages are evicted first.
    Gate openUncached(String file, Closer resources) throws IOException {
        return Gate.readOnly(new UncachedImage(PageCache.evictingOnOpen(() -> openFile(file, resources))));
    }

    /// Throws if the manifest is intact only in the page cache.
    public void verifyManifest() throws IOException {
        storage.verifyManifest();
    }

    private Qcow2Options options(String file, Gate image, int chainLength) throws IOException {
        Qcow2Options base = manifest.image(file).encrypted() ? key(file).unlock(image) : Qcow2Options.DEFAULTS;
        // Whole tables are cached, because each miss may be a request to a server.
        return new Qcow2Options(
                base.lazyRefcounts(),
                base.passDiscardRequest(),
                base.passDiscardSnapshot(),
                base.passDiscardOther(),
                base.discardNoUnref(),
                base.cacheBytes(),
                CHAIN_CACHE_BYTES / chainLength,
                ImageLayout.CLUSTER_BYTES,
                base.refcountCacheBytes(),
                base.cacheCleanInterval(),
                base.cipher());
    }

    /// Releases the lock. Images that are open stay readable.
    @Override
    public void close() throws IOException {
        storage.close();
    }
}
