package dev.lockstep.cluster.host;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.colo.machine.Lineage;
import dev.lockstep.colo.runtime.Loop;
import dev.lockstep.colo.runtime.Notifier;
import dev.lockstep.colo.runtime.Task;
import dev.lockstep.colo.runtime.Time;
import dev.lockstep.colo.store.StateFile;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.Semaphore;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// This host's pool, which may be missing, appear late, be replaced or hang. It keeps the saved catalog up to date.
/// Thread-safe.
///
/// No replica is used before the saved catalog has been read, because that may be newer than the one in etcd.
///
/// @hidden
public final class HostPool implements AutoCloseable {
    private static final Duration INTERVAL = Duration.ofSeconds(1);
    private static final Duration LIST_TIMEOUT = Duration.ofSeconds(2);

    /// The time-out of a change. One that was abandoned could take effect after a later one.
    private static final Duration UNLIMITED = Time.UNLIMITED;

    /// The message of a file operation that has not returned in time.
    public static final String HUNG = "the disk does not respond; check the kernel's log";

    /// The published free space changes in steps of this fraction, so that an idle cluster writes no revisions.
    private static final double FREE_STEP = 0.1;

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    private final Pool pool;
    private final String host;
    private final CatalogStore store;
    private final Duration timeout;
    private final ExpectedWrites expectedWrites = new ExpectedWrites();
    private final Loop loop = new Loop("pool", this::examine);
    private final Notifier examinations = new Notifier();
    private volatile boolean examined;

    /// Admits one [#synchronise] at a time.
    private final Semaphore synchronising = new Semaphore(1);

    /// The catalog in the pool; null unless it has been read since the pool appeared.
    private volatile @Nullable Catalog saved;

    /// Why [#saved] is null.
    private volatile String absence = HUNG;

    /// The [Time#nanos] at which the running examination began.
    private volatile OptionalLong busySince = OptionalLong.empty();

    private volatile boolean accepted;
    private volatile Pool.Space space = new Pool.Space(0, 0);
    private volatile long roundedFreeBytes;

    /// @param timeout how long an examination may take before the pool counts as hung
    HostPool(Pool pool, String host, CatalogStore store, Duration timeout) {
        this.pool = pool;
        this.host = host;
        this.store = store;
        this.timeout = timeout;
    }

    /// Starts to examine the pool every second, and waits a limited time for the first result.
    void start(Duration wait) throws InterruptedException {
        store.onChange(loop::wake);
        loop.start();
        boolean _ = examinations.await(() -> examined, wait);
    }

    private Duration examine() throws IOException, InterruptedException {
        expectedWrites.removeEnded();
        busySince = OptionalLong.of(Time.nanos());
        try {
            boolean _ = Task.onDisk(this::synchronise).await();
        } finally {
            busySince = OptionalLong.empty();
            examined = true;
            examinations.signal();
        }
        return INTERVAL;
    }

    /// Measures the pool, and leaves the newer catalog in both the pool and the view. Returns whether it is present.
    private boolean synchronise() throws IOException, InterruptedException {
        synchronising.acquire();
        try {
            Optional<Catalog> found = read();
            if (found.isPresent()) {
                pool.requireWritable();
            }
            Catalog newest = store.view().catalog();
            if (accepted && found.filter(it -> !it.hasHeadOf(newest)).isPresent()) {
                pool.saveCatalog(newest);
                saved = newest;
            }
            return found.isPresent();
        } finally {
            synchronising.release();
        }
    }

    /// Returns the catalog in the pool; empty if the pool is missing.
    private Optional<Catalog> read() {
        try {
            space = pool.space();
            long offered = space.copyBytes() == 0 ? 0 : space.freeBytes();
            if (Math.abs(offered - roundedFreeBytes) > roundedFreeBytes * FREE_STEP) {
                roundedFreeBytes = offered;
            }
            Catalog found = saved;
            if (found == null || !pool.hasCatalog()) {
                found = pool.loadCatalog();
                if (found.version() > 0) {
                    accepted = true;
                } else if (hasBeenRemoved()) {
                    // A removed host joins again with a pool that has no catalog, as it would after a restart.
                    accepted = false;
                }
                saved = found;
                store.remember(found);
            }
            return Optional.of(found);
        } catch (IOException e) {
            String reason = String.valueOf(e.getMessage());
            if (saved != null || !reason.equals(absence)) {
                LOG.error("{}", reason);
            }
            space = new Pool.Space(0, 0);
            absence = reason;
            saved = null;
            return Optional.empty();
        }
    }

    private boolean hasBeenRemoved() {
        HostRecord known = store.view().catalog().hosts().get(host);
        return known != null && known.mode() == HostRecord.Mode.REMOVED;
    }

    /// Whether the pool is present, and the view has taken its catalog into account. Both become visible at once.
    public boolean isPresent() {
        Catalog found = saved;
        return found != null && store.view().catalog().follows(found);
    }

    private boolean isHung() {
        OptionalLong since = busySince;
        return !examined || (since.isPresent() && Time.since(since.getAsLong()).compareTo(timeout) > 0);
    }

    /// Returns why the pool cannot be used, or cannot be written to; null if both work.
    @Nullable
    public String fault() {
        return isHung() ? "cannot use its pool: " + HUNG : isPresent() ? loop.fault() : absence;
    }

    /// Whether the cluster has accepted this host, in this run or according to the saved catalog.
    boolean isAccepted() {
        return accepted;
    }

    /// Records that the cluster has accepted this host. No catalog is saved before.
    void accept() {
        if (!accepted) {
            accepted = true;
            loop.wake();
        }
    }

    public Pool.Space space() {
        return space;
    }

    /// Measures the pool now.
    Pool.Space measure() throws IOException, InterruptedException {
        return use(pool::space, timeout);
    }

    public ExpectedWrites expectedWrites() {
        return expectedWrites;
    }

    /// Measures the file system of a replica's file now, on the caller's thread.
    public Pool.Space spaceAt(Path file) {
        return pool.spaceAt(file);
    }

    /// Returns the free space to within about 10 %; 0 if the pool is too full for new replicas.
    public long roundedFreeBytes() {
        return roundedFreeBytes;
    }

    private <T> T use(Task.Work<T> work, Duration limit) throws IOException, InterruptedException {
        if (!isPresent()) {
            throw new IOException(absence);
        }
        return Task.onDisk(work).await(limit, HUNG);
    }

    public Optional<Pool.Replica> find(VolumeRecord volume) throws IOException, InterruptedException {
        return use(() -> pool.find(volume), UNLIMITED);
    }

    public long usedBytes(VolumeRecord volume) throws IOException, InterruptedException {
        if (isHung()) {
            throw new IOException(HUNG);
        }
        return use(() -> pool.usedBytes(volume), LIST_TIMEOUT);
    }

    /// Returns the image of a replica; empty if there is none, or it has only holes.
    public Optional<Path> imageWithData(VolumeRecord volume) throws IOException, InterruptedException {
        long bytes = usedBytes(volume);
        return use(
                () -> pool.find(volume)
                        .filter(it -> bytes > 0 || pool.isAdopted(it))
                        .map(Pool.Replica::image),
                LIST_TIMEOUT);
    }

    /// Returns the space that a move of a replica would free; empty if there is none, or its image was adopted.
    public Optional<Long> movableBytes(VolumeRecord volume) throws IOException, InterruptedException {
        long bytes = usedBytes(volume);
        return use(() -> pool.find(volume).filter(it -> !pool.isAdopted(it)).map(_ -> bytes), LIST_TIMEOUT);
    }

    /// Reads the lineage of a replica; empty if there is none, or it is incomplete or has no valid state.
    public Optional<Lineage> lineage(VolumeRecord volume) throws IOException, InterruptedException {
        Optional<Pool.Replica> replica = find(volume);
        return replica.isEmpty()
                ? Optional.empty()
                : use(() -> StateFile.lineage(replica.get().state()), LIST_TIMEOUT);
    }

    public boolean isThin(VolumeRecord volume) throws IOException, InterruptedException {
        return use(() -> pool.isThin(volume), UNLIMITED);
    }

    /// Creates a replica, or adopts the image that the volume's origin names for this host.
    public Pool.Replica create(VolumeRecord volume) throws IOException, InterruptedException {
        VolumeRecord.Origin origin = volume.origin();
        VolumeRecord.Image image = origin == null ? null : origin.images().get(host);
        return use(
                () -> {
                    // The saved catalog must describe every replica in the pool.
                    if (!synchronise()) {
                        throw new IOException(absence);
                    }
                    return image == null ? pool.create(volume) : pool.adopt(volume, image);
                },
                UNLIMITED);
    }

    /// Deletes the replica of a volume, unless the view is no longer current.
    public void delete(VolumeRecord volume) throws IOException, InterruptedException {
        boolean _ = use(
                () -> {
                    String fault = store.view().fault();
                    if (fault != null) {
                        throw new IOException(fault);
                    }
                    pool.delete(volume);
                    return true;
                },
                UNLIMITED);
    }

    /// Returns the location of each replica, by the ID of its volume. It waits for a limited time.
    public Map<String, String> list() throws IOException, InterruptedException {
        if (isHung()) {
            throw new IOException(HUNG);
        }
        return use(pool::list, LIST_TIMEOUT);
    }

    /// Stops without saving the catalog.
    void crash() {
        loop.stop();
        if (!isHung()) {
            loop.close();
        }
    }

    /// Stops, and saves the newest catalog unless the pool hangs.
    @Override
    public void close() {
        crash();
        try {
            boolean _ = !isHung() && use(this::synchronise, timeout);
        } catch (IOException e) {
            LOG.debug("the saved catalog was left as it is: {}", e.getMessage());
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }
}
