package dev.lockstep.cluster.simulation;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.pool.DirectoryPool;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.colo.runtime.Notifier;
import dev.lockstep.colo.runtime.Time;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.nio.file.Path;
import java.util.Map;
import java.util.Optional;
import java.util.function.Consumer;

/// A real [DirectoryPool] with a size of its own, and the faults of a file system.
public final class SimulatedPool implements Pool {
    private static final long TOTAL_BYTES = 64L << 20;
    private static final long REPLICA_BYTES = 1 << 20;

    /// The state of the pool's disk.
    public enum Condition {
        WORKING,
        /// Other files have taken all free space.
        FULL,
        /// The kernel has remounted the file system read-only.
        READ_ONLY,
        /// Writes to images fail, and other files can be written.
        FAILING,
        /// Every call blocks.
        HUNG
    }

    private final DirectoryPool files;
    private final Consumer<VolumeRecord> deleted;
    private final Notifier changed = new Notifier();
    private Condition condition = Condition.WORKING;
    private int replicas;
    private long otherBytes;

    /// The saved catalog. It is written to its file only before that is read, because most versions never are.
    private Optional<Catalog> saved = Optional.empty();

    /// @param deleted runs after the deletion of a replica
    SimulatedPool(DirectoryPool files, Consumer<VolumeRecord> deleted) {
        this.files = files;
        this.deleted = deleted;
    }

    void initialize() throws IOException {
        files.initialize();
        saved = Optional.empty();
        replicas = files.list().size();
    }

    /// Sets the space that other files take.
    void setOtherBytes(long bytes) {
        otherBytes = bytes;
    }

    public Condition condition() {
        return condition;
    }

    void setCondition(Condition next) {
        condition = next;
        changed.signal();
    }

    private DirectoryPool read() throws IOException {
        try {
            boolean _ = changed.await(() -> condition != Condition.HUNG, Time.UNLIMITED);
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
    public Replica adopt(VolumeRecord volume, VolumeRecord.Image image) throws IOException {
        return write().adopt(volume, image);
    }

    @Override
    public void delete(VolumeRecord volume) throws IOException {
        if (read().find(volume).isPresent()) {
            write().delete(volume);
            replicas = files.list().size();
            Simulator.current().log("has deleted its replica of " + volume.selector());
            deleted.accept(volume);
        }
    }

    @Override
    public long usedBytes(VolumeRecord volume) throws IOException {
        return find(volume).isPresent() ? REPLICA_BYTES : 0;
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
        var _ = read();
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
                now == Condition.FULL ? empty.reserveBytes() / 4 : TOTAL_BYTES - otherBytes - replicas * REPLICA_BYTES);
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
