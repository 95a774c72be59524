package dev.lockstep.cluster.host;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.DriveReport;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.colo.machine.Lineage;
import dev.lockstep.colo.store.StateFile;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Notifier;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.time.Duration;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Semaphore;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// One drive of this host, which may be missing, appear late, be replaced or hang. It is examined every second, and
/// keeps a copy of the catalog. Thread-safe.
///
/// No replica on it is used before that copy has been read, because it may be newer than the catalog in etcd.
public final class Drive {
    private static final Duration INTERVAL = Duration.ofSeconds(1);
    private static final Duration PROBE_INTERVAL = Duration.ofSeconds(10);
    private static final Duration QUERY_TIMEOUT = Duration.ofSeconds(2);

    /// The published free space changes in steps of this fraction, so that an idle cluster writes no revisions.
    private static final double FREE_STEP = 0.1;

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    interface Use<T> {
        T apply(Pool pool) throws IOException, InterruptedException;
    }

    private final String id;
    private final Path path;
    private final Pool pool;
    private final HostPool owner;
    private final CatalogStore store;
    private final Duration timeout;
    private final Loop loop = new Loop("pool", this::examine);
    private final Notifier examinations = new Notifier();
    private volatile boolean examined;

    /// Admits one [#synchronise] at a time. Guards: nextProbe, isSwept.
    private final Semaphore synchronising = new Semaphore(1);

    private Deadline nextProbe = Deadline.after(Duration.ZERO);
    private boolean isSwept;

    /// The calls for which no caller waits any more. The drive counts as hung until they end, because a change could
    /// otherwise take effect after a later one.
    private final Queue<Task<?>> abandoned = new ConcurrentLinkedQueue<>();

    /// The catalog on the drive; null unless it has been read since the drive appeared.
    private volatile @Nullable Catalog saved;

    /// Why [#saved] is null.
    private volatile String absence = HostPool.HUNG;

    /// The [Time#nanos] at which the running examination began.
    private volatile OptionalLong busySince = OptionalLong.empty();

    private volatile long lastWorkedNanos = Time.nanos();
    private volatile Set<String> volumeIds = Set.of();
    private volatile Pool.Space space = new Pool.Space(0, 0);
    private volatile long roundedFreeBytes;

    /// @param timeout how long an examination may take before the drive counts as hung
    Drive(String id, Path path, Pool pool, HostPool owner, CatalogStore store, Duration timeout) {
        this.id = id;
        this.path = path;
        this.pool = pool;
        this.owner = owner;
        this.store = store;
        this.timeout = timeout;
    }

    public String id() {
        return id;
    }

    public Path path() {
        return path;
    }

    Loop loop() {
        return loop;
    }

    /// Waits a limited time for the first examination.
    void awaitExamination(Duration wait) throws InterruptedException {
        boolean _ = examinations.await(() -> examined, wait);
    }

    private Duration examine() throws IOException, InterruptedException {
        abandoned.removeIf(Task::isDone);
        busySince = OptionalLong.of(Time.nanos());
        try {
            if (Task.onDisk(this::synchronise).await() && abandoned.isEmpty()) {
                lastWorkedNanos = Time.nanos();
            }
        } finally {
            busySince = OptionalLong.empty();
            examined = true;
            examinations.signal();
        }
        return INTERVAL;
    }

    /// Measures the drive, and leaves the newer catalog both on it and in the view. Returns whether it is present.
    private boolean synchronise() throws IOException, InterruptedException {
        synchronising.acquire();
        try {
            Optional<Catalog> found = read();
            if (found.isEmpty()) {
                return false;
            }
            pool.requireWritable();
            if (!isSwept) {
                // A failure is reported once, and does not keep the drive from serving.
                isSwept = true;
                pool.deleteRemains();
            }
            Catalog newest = store.view().catalog();
            if (owner.isAccepted() && !found.get().hasHeadOf(newest)) {
                pool.saveCatalog(newest);
                saved = newest;
            }
            if ((owner.isAccepted() || owner.hasDriveRecords()) && nextProbe.hasPassed()) {
                probeUnlessFull();
                nextProbe = Deadline.after(PROBE_INTERVAL);
            }
            return true;
        } finally {
            synchronising.release();
        }
    }

    /// A full drive may reject the write, and must stay usable so that space can be freed on it.
    private void probeUnlessFull() throws IOException {
        try {
            pool.probe();
        } catch (IOException e) {
            if (!space.isFull()) {
                throw e;
            }
        }
    }

    /// Returns the catalog on the drive; empty if the drive is missing.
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
                owner.noteCatalog(found);
                saved = found;
                store.remember(found);
            }
            if (owner.hasDriveRecords()) {
                volumeIds = pool.list().keySet();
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

    /// Whether the drive is present, and the view has taken its catalog into account. Both become visible at once.
    boolean isPresent() {
        Catalog found = saved;
        return found != null && store.view().catalog().follows(found);
    }

    boolean isHung() {
        OptionalLong since = busySince;
        return !examined
                || !abandoned.isEmpty()
                || (since.isPresent() && Time.since(since.getAsLong()).compareTo(timeout) > 0);
    }

    /// Whether callers should stop waiting for it, because it hangs and the host may have another drive.
    public boolean isUnresponsive() {
        return isHung() && owner.hasDriveRecords();
    }

    /// Returns why the drive cannot be used, or cannot be written to; null if both work.
    public @Nullable String fault() {
        return isHung() ? "cannot use its pool: " + HostPool.HUNG : isPresent() ? loop.fault() : absence;
    }

    /// Returns why a replica that runs on the drive could not store a write; empty if it could, or only lacks space.
    /// An idle replica does not notice that by itself.
    public Optional<String> writeFault() {
        return Optional.of(report(false))
                .filter(it -> it.state() == DriveReport.State.HUNG
                        || (it.state() == DriveReport.State.FAILED && !space.isFull()))
                .map(DriveReport::fault);
    }

    public boolean isUsable() {
        return fault() == null;
    }

    /// Returns for how long it has not been usable.
    Duration downtime() {
        return isUsable() ? Duration.ZERO : Time.since(lastWorkedNanos);
    }

    /// @param rounded whether the free space is that for a [Presence]
    DriveReport report(boolean rounded) {
        boolean hung = isHung();
        String fault = hung ? "cannot use the drive %s: %s".formatted(path, HostPool.HUNG) : fault();
        Pool.Space last = space;
        DriveReport.State broken = isPresent() ? DriveReport.State.FAILED : DriveReport.State.MISSING;
        DriveReport.State working = last.isFull() ? DriveReport.State.FULL : DriveReport.State.OK;
        long freeBytes = rounded ? roundedFreeBytes : last.freeBytes();
        return new DriveReport(
                path.toString(),
                hung ? DriveReport.State.HUNG : fault == null ? working : broken,
                last.totalBytes(),
                rounded && fault != null ? 0 : freeBytes,
                fault);
    }

    /// Returns the space at the last examination.
    public Pool.Space space() {
        return space;
    }

    /// Measures the file system of a replica's file now, on the caller's thread.
    public Pool.Space spaceAt(Path file) {
        return pool.spaceAt(file);
    }

    /// Returns the free space to within about 10 %; 0 if the drive is too full for new replicas.
    public long roundedFreeBytes() {
        return roundedFreeBytes;
    }

    /// Whether the last examination has found a directory of a volume. Only a host with drive records lists them.
    public boolean holds(VolumeRecord volume) {
        return volumeIds.contains(volume.id());
    }

    private <T> Task<T> begin(Use<T> work) throws IOException {
        if (isUnresponsive()) {
            throw new IOException(HostPool.HUNG);
        }
        if (!isPresent()) {
            throw new IOException(absence);
        }
        return Task.onDisk(() -> work.apply(pool));
    }

    /// Runs a call until it ends, or the drive [#isUnresponsive].
    <T> T use(Use<T> work) throws IOException, InterruptedException {
        Task<T> task = begin(work);
        while (!task.join(INTERVAL)) {
            if (isUnresponsive()) {
                abandoned.add(task);
                throw new IOException(HostPool.HUNG);
            }
        }
        return task.await();
    }

    /// Runs a call that changes nothing, for a limited time.
    <T> T query(Use<T> work) throws IOException, InterruptedException {
        if (isHung()) {
            throw new IOException(HostPool.HUNG);
        }
        return begin(work).await(QUERY_TIMEOUT, HostPool.HUNG);
    }

    /// Runs an action on the drive's files until it ends, or the drive [#isUnresponsive].
    public void run(Task.Action action) throws IOException, InterruptedException {
        boolean _ = use(_ -> {
            action.run();
            return true;
        });
    }

    void probe() throws IOException, InterruptedException {
        run(pool::probe);
    }

    public Optional<Pool.Replica> find(VolumeRecord volume) throws IOException, InterruptedException {
        return use(it -> it.find(volume));
    }

    long usedBytes(VolumeRecord volume) throws IOException, InterruptedException {
        return query(it -> it.usedBytes(volume));
    }

    /// Returns the image of a replica; empty if there is none, or it has only holes.
    public Optional<Path> imageWithData(VolumeRecord volume) throws IOException, InterruptedException {
        long bytes = usedBytes(volume);
        return query(_ ->
                pool.find(volume).filter(it -> bytes > 0 || pool.isAdopted(it)).map(Pool.Replica::image));
    }

    /// Returns the space that a move of a replica would free; empty if there is none, or its image was adopted.
    Optional<Long> movableBytes(VolumeRecord volume) throws IOException, InterruptedException {
        long bytes = usedBytes(volume);
        return query(_ -> pool.find(volume).filter(it -> !pool.isAdopted(it)).map(_ -> bytes));
    }

    /// Reads the lineage of a replica; empty if there is none, or it is incomplete or has no valid state.
    public Optional<Lineage> lineage(VolumeRecord volume) throws IOException, InterruptedException {
        Optional<Pool.Replica> replica = find(volume);
        return replica.isEmpty()
                ? Optional.empty()
                : begin(_ -> StateFile.lineage(replica.get().state())).await(QUERY_TIMEOUT, HostPool.HUNG);
    }

    public boolean isThin(VolumeRecord volume) throws IOException, InterruptedException {
        return use(it -> it.isThin(volume));
    }

    /// Creates a replica, or adopts the image that the volume's origin names for this host.
    public Pool.Replica create(VolumeRecord volume) throws IOException, InterruptedException {
        VolumeRecord.Origin origin = volume.origin();
        VolumeRecord.Image image = origin == null ? null : origin.images().get(owner.host());
        return use(_ -> {
            // The saved catalog must describe every replica on the drive.
            if (!synchronise()) {
                throw new IOException(absence);
            }
            return image == null ? pool.create(volume) : pool.adopt(volume, image);
        });
    }

    /// Creates the empty directory for a copy of a replica.
    public Pool.Replica prepare(VolumeRecord volume) throws IOException, InterruptedException {
        return use(_ -> {
            if (!synchronise()) {
                throw new IOException(absence);
            }
            return pool.prepare(volume);
        });
    }

    /// Deletes the replica of a volume, unless the view is no longer current.
    public void delete(VolumeRecord volume) throws IOException, InterruptedException {
        run(() -> {
            String fault = store.view().fault();
            if (fault != null) {
                throw new IOException(fault);
            }
            pool.delete(volume);
        });
    }

    /// Makes this drive hold the catalog, and the backups' destinations of a drive that is about to be released.
    void inheritFrom(Drive leaving) throws IOException, InterruptedException {
        Path from = leaving.path.resolve(Pool.DESTINATIONS);
        Path to = path.resolve(Pool.DESTINATIONS);
        run(() -> {
            if (!synchronise()) {
                throw new IOException(absence);
            }
            if (Files.notExists(from)) {
                return;
            }
            if (Files.notExists(to)) {
                Files.copy(from, to, StandardCopyOption.COPY_ATTRIBUTES);
                DirectorySync.parentOf(to);
            }
            try (Stream<Path> files = Files.list(from)) {
                for (Path file : files.toList()) {
                    AtomicFile.replace(
                            to.resolve(file.getFileName()),
                            Files.createTempFile(to, "copy", "~"),
                            it -> Files.write(it, Files.readAllBytes(file)));
                }
            }
        });
    }

    /// Stops the examinations, and deletes the host's own files.
    void release() throws IOException, InterruptedException {
        loop.close();
        boolean _ = begin(_ -> {
                    pool.release();
                    return true;
                })
                .await(timeout, HostPool.HUNG);
    }

    /// Saves the newest catalog, unless the drive hangs.
    void saveCatalog() {
        try {
            boolean _ = !isHung() && begin(_ -> synchronise()).await(timeout, HostPool.HUNG);
        } catch (IOException e) {
            LOG.debug("the saved catalog was left as it is: {}", e.getMessage());
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }
}
