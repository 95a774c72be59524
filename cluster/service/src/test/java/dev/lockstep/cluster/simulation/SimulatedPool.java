package dev.lockstep.cluster.simulation;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.pool.DirectoryPool;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.runtime.Notifier;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;

/// A drive at its mount point: a real [DirectoryPool] with a size of its own, and the faults of a file system.
public final class SimulatedPool {
    private static final long TOTAL_BYTES = 64L << 20;

    /// The state of the pool's disk.
    public enum Condition {
        WORKING,
        /// Other files have taken all free space.
        FULL,
        /// The kernel has remounted the file system read-only.
        READ_ONLY,
        /// Writes to images fail, and other files can be written.
        FAILING,
        /// Every call fails.
        DEAD,
        /// Every call blocks.
        HUNG
    }

    private final Site site;
    private final String host;
    private final Path path;
    private final Notifier changed = new Notifier();
    private Condition condition = Condition.WORKING;
    private int replicas;
    private long otherBytes;
    private boolean wasReplaced;
    private long replicaBytes = 1 << 20;

    /// The saved catalog. It is written to its file only before that is read, because most versions never are.
    private Optional<Catalog> saved = Optional.empty();

    SimulatedPool(Site site, String host, Path path) {
        this.site = site;
        this.host = host;
        this.path = path;
    }

    /// Prepares it as the first drive, as `cluster join` does.
    void initialize() throws IOException {
        new DirectoryPool(path, host).initialize();
    }

    /// Drops the saved catalog, before code that bypasses this class deletes its file.
    public void forgetCatalog() {
        saved = Optional.empty();
    }

    /// Sets the space that other files take.
    public void setOtherBytes(long bytes) {
        otherBytes = bytes;
    }

    /// Sets the space that each replica takes, which does not depend on its content.
    public void setReplicaBytes(long bytes) {
        replicaBytes = bytes;
    }

    /// Whether the drive works, and keeps a third of its space free with one more replica.
    public boolean hasRoomForReplica() {
        return condition == Condition.WORKING
                && isMounted()
                && TOTAL_BYTES - otherBytes - (replicas + 1) * replicaBytes >= TOTAL_BYTES / 3;
    }

    public Condition condition() {
        return condition;
    }

    public void setCondition(Condition next) {
        if (next != condition) {
            Simulator.current().log("the drive %s is %s".formatted(path.getFileName(), next));
            condition = next;
            changed.signal();
            site.nodes()
                    .setDiskFailing(
                            path.toString(),
                            next == Condition.FAILING || next == Condition.READ_ONLY || next == Condition.DEAD);
            site.nodes().setDiskFull(path.toString(), next == Condition.FULL);
        }
    }

    public Path path() {
        return path;
    }

    private Path shelf() {
        return Path.of(path + ".unmounted");
    }

    public boolean isMounted() {
        return !Files.exists(shelf());
    }

    /// Failing writes to images cannot be noticed while nothing is written.
    public boolean seemsToWork() {
        return isMounted() && (condition == Condition.WORKING || condition == Condition.FAILING);
    }

    /// Leaves an empty mount point. No replica may be running on the drive.
    public void unmount() throws IOException {
        if (isMounted()) {
            Files.move(path, shelf());
            Files.createDirectory(path);
        }
    }

    /// Shows the marker of another drive at the mount point, which is all that the host may read of it.
    void mountInstead(SimulatedPool other) throws IOException {
        if (Files.exists(other.shelf().resolve("host"))) {
            Files.copy(other.shelf().resolve("host"), path.resolve("host"), StandardCopyOption.REPLACE_EXISTING);
        }
    }

    /// Mounts the drive at its own path again. It fails if the host has written to the mount point.
    public void mount() {
        try {
            if (!isMounted()) {
                Files.deleteIfExists(path.resolve("host"));
                Files.delete(path);
                Files.move(shelf(), path);
            }
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    /// Mounts an empty file system in its place.
    public void replace() throws IOException {
        mount();
        Scratch.delete(path);
        Files.createDirectory(path);
        saved = Optional.empty();
        replicas = 0;
        wasReplaced = true;
        setCondition(Condition.WORKING);
    }

    /// Whether [#replace] has emptied the drive, and no host has initialised it since.
    public boolean isBlank() {
        return wasReplaced && Files.notExists(path.resolve("host"));
    }

    /// Returns the names of the volumes of which the mounted drive has a directory.
    public List<String> volumes() throws IOException {
        try (Stream<Path> entries = Files.list(path)) {
            return entries.map(it -> it.getFileName().toString())
                    .filter(it -> it.contains("@"))
                    .map(it -> it.substring(0, it.indexOf('@')))
                    .sorted()
                    .toList();
        }
    }

    /// Returns the pool of a service that expects the drive with an ID here.
    Pool open(String id) {
        return new Opened(new DirectoryPool(path, host, id));
    }

    private final class Opened implements Pool {
        private final DirectoryPool files;

        Opened(DirectoryPool files) {
            this.files = files;
        }

        @Override
        public Identity identify() throws IOException {
            Identity real = read().identify();
            return new Identity(path, isMounted() ? path.toString() : "/", !isMounted(), real.host(), real.drive());
        }

        @Override
        public void format() throws IOException {
            write().format();
            saved = Optional.empty();
        }

        @Override
        public void release() throws IOException {
            write().release();
            saved = Optional.empty();
        }

        @Override
        public void probe() throws IOException {
            var _ = write();
        }

        private DirectoryPool read() throws IOException {
            try {
                boolean _ = changed.await(() -> condition != Condition.HUNG, Time.UNLIMITED);
                if (condition == Condition.DEAD) {
                    throw new IOException("Input/output error");
                }
                return files;
            } catch (InterruptedException _) {
                throw new InterruptedIOException();
            }
        }

        private DirectoryPool write() throws IOException {
            DirectoryPool pool = read();
            if (condition == Condition.READ_ONLY) {
                throw new IOException("Read-only file system");
            }
            return pool;
        }

        @Override
        public Optional<Replica> find(VolumeRecord volume) throws IOException {
            return read().find(volume);
        }

        @Override
        public Replica create(VolumeRecord volume) throws IOException {
            Replica replica = write().create(volume);
            replicas = files.list().size();
            return replica;
        }

        @Override
        public Replica prepare(VolumeRecord volume) throws IOException {
            Replica replica = write().prepare(volume);
            replicas = files.list().size();
            return replica;
        }

        @Override
        public Replica adopt(VolumeRecord volume, VolumeRecord.Image image) throws IOException {
            return write().adopt(volume, image);
        }

        @Override
        public void delete(VolumeRecord volume) throws IOException {
            if (read().find(volume).isPresent()) {
                write().delete(volume);
                replicas = files.list().size();
                Simulator.current().log("has deleted its replica of " + volume.selector());
                site.replicaDeleted(volume);
            } else if (files.list().containsKey(volume.id())) {
                write().delete(volume);
                replicas = files.list().size();
            }
        }

        @Override
        public void deleteRemains() throws IOException {
            write().deleteRemains();
        }

        @Override
        public long usedBytes(VolumeRecord volume) throws IOException {
            return find(volume).isPresent() ? replicaBytes : 0;
        }

        @Override
        public boolean isThin(VolumeRecord volume) throws IOException {
            return read().isThin(volume);
        }

        @Override
        public Map<String, String> list() throws IOException {
            return read().list();
        }

        @Override
        public Space space() throws IOException {
            var _ = read().space();
            return space(condition);
        }

        @Override
        public void requireWritable() throws IOException {
            write().requireWritable();
        }

        @Override
        public Space spaceAt(Path file) {
            return space(condition);
        }

        private Space space(Condition now) {
            Space empty = new Space(TOTAL_BYTES, TOTAL_BYTES);
            return new Space(
                    TOTAL_BYTES,
                    now == Condition.FULL
                            ? empty.reserveBytes() / 4
                            : TOTAL_BYTES - otherBytes - replicas * replicaBytes);
        }

        @Override
        public Path eventFile() throws IOException {
            return write().eventFile();
        }

        @Override
        public boolean hasCatalog() {
            return saved.isPresent();
        }

        @Override
        public Catalog loadCatalog() throws IOException {
            DirectoryPool pool = read();
            if (saved.isPresent()) {
                pool.saveCatalog(saved.get());
            }
            return pool.loadCatalog();
        }

        @Override
        public void saveCatalog(Catalog catalog) throws IOException {
            var _ = write();
            saved = Optional.of(catalog);
        }
    }
}
