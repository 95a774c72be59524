package dev.lockstep.block.format;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.Simulation;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Instant;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Keeps the table changes that an image has only in memory, so that completed writes survive a kill of the process.
/// The log is never synced, and the next open replays it only while the kernel still has the data.
/// `docs/design/mapping-log.md` has the design. Thread-safe.
///
/// A format uses it as follows:
///
/// 1. It calls [#open] before it writes the image.
/// 2. A request calls [#prepare], and then [#append] before each change becomes visible.
/// 3. Before the request completes, it commits the tables if the log [#isBehind]. So does a write in place, which may
///    depend on another request's change. That covers a full log, and storage that cannot have one.
/// 4. A commit takes a [#position] together with the changes, and reports it before it frees any cluster.
public final class MappingLog {
    private static final Logger LOG = LoggerFactory.getLogger(MappingLog.class);

    /// While it is bound, images are opened without a new log. A command binds it if it acknowledges nothing before its
    /// last flush.
    public static final ScopedValue<Boolean> OMITTED = ScopedValue.newInstance();

    /// The drivers whose data ends with the process.
    private static final Set<String> VOLATILE_DRIVERS = Set.of("memory", "null-co", "null-aio");

    /// How long after the last stored time a write in flight may have reached the kernel.
    private static final long IN_FLIGHT_MILLIS = 1_000;

    /// How far the kernel's clock for file times may lag.
    private static final long TICK_MILLIS = 20;

    /// The log grows when fewer records than these fit.
    private static final int FREE_MIN = 4096;

    private final Gate image;

    /// Serializes the creation, growth and deletion of the file. Taken before `lock`.
    private final ReentrantLock resizing = new ReentrantLock();

    private @Nullable Owner owner;
    private @Nullable MappingLogSite site;
    private volatile boolean isEnabled;

    private volatile MappingLogStorage storage;

    /// The device behind `image` when the file was last created, or null before that.
    private volatile @Nullable BlockDevice device;

    /// The exports that were connected then, or null if the storage is a local file, to which none can be added.
    private volatile @Nullable List<ImageSite> exports;

    private volatile boolean wantsGrowth;
    private volatile boolean hasTimes;
    private volatile boolean isBehind;

    private final AtomicInteger writesInFlight = new AtomicInteger();
    private final AtomicLong earliestMillis = new AtomicLong();

    /// Guards: the contents of `file`, its removal, and the fields below. The only file call under it is an
    /// append's `fstat` of the log.
    private final ReentrantLock lock = new ReentrantLock();

    private volatile @Nullable MappingLogFile file;

    /// The number of changes that were logged, and of those that were not.
    private long logged;

    private long missed;

    private long latestMillis;

    /// Whether each write must update the times in `file`, because that has changes. Read without the lock.
    private volatile boolean needsTimes;

    /// A change of a table. The format defines the meaning of its three numbers.
    public record Change(long key, long one, long other) {}

    /// The changes that a commit covers.
    public record Position(long logged, long missed) {}

    /// The format's side of the log.
    public interface Owner {
        /// Applies the changes of a killed process in memory, and commits them if the image is writable.
        ///
        /// @param changes oldest first; any of them may have been committed already
        /// @return false, with nothing applied, if they contradict the image
        boolean replay(List<Change> changes) throws BlockException;

        /// Returns the token that the image had when it was opened, or 0. Other programs remove a token when they
        /// write.
        default int token() {
            return 0;
        }

        /// Whether the image has a place for a token.
        default boolean canStoreToken() {
            return false;
        }

        /// Writes a token to the image, or removes it if it is 0. That needs no sync.
        default void storeToken(int token) throws BlockException {}

        /// Returns the file with the guest's data, if that is not the image's file.
        default @Nullable Gate dataFile() {
            return null;
        }
    }

    MappingLog(Gate image) {
        this.image = image;
        storage = new MappingLogStorage(image, null);
    }

    /// Replays the log of a killed process, and starts to log if the image is writable. An image outside a graph has
    /// no log.
    public void open(Owner format, boolean readOnly) throws BlockException {
        Node node = image.node();
        if (node == null || VOLATILE_DRIVERS.contains(node.driver()) || Simulation.isActive()) {
            return;
        }
        storage = new MappingLogStorage(image, format.dataFile());
        try {
            site = FileCalls.call(() -> MappingLogSite.of(image, format.token()));
            MappingLogReader reader = new MappingLogReader(storage, site, format.token(), readOnly);
            List<Change> changes = FileCalls.call(reader::read);
            if (!changes.isEmpty()) {
                if (!format.replay(changes)) {
                    reader.rejectChanges();
                } else if (readOnly) {
                    node.markLoggedWrites();
                }
                FileCalls.run(reader::finish);
            }
            if (reader.hasLoss() || (!readOnly && OMITTED.isBound())) {
                node.markLosingWrites();
            }
        } catch (IOException e) {
            throw failure(image, e);
        }
        owner = format;
        isEnabled = !readOnly && !OMITTED.isBound();
    }

    /// Whether the image in a file has a log that [#open] would replay.
    ///
    /// @param token as from [Owner#token]
    public static boolean awaitsReplay(Gate image, int token) throws BlockException {
        try {
            return FileCalls.call(() -> !new MappingLogReader(
                            new MappingLogStorage(image, null), MappingLogSite.of(image, token), token, true)
                    .read()
                    .isEmpty());
        } catch (IOException e) {
            throw failure(image, e);
        }
    }

    private static BlockException failure(Gate image, IOException cause) {
        return cause instanceof BlockException own
                ? own
                : new BlockException(
                        BlockException.Kind.IO,
                        "%s: cannot use its mapping log: %s".formatted(image.description(), cause),
                        cause);
    }

    /// Creates or enlarges the file if that is due. The caller holds no lock of the tables.
    public void prepare() throws BlockException {
        if (isPrepared()) {
            return;
        }
        resizing.lock();
        try {
            if (isEnabled && !coversStorage()) {
                create();
            }
            if (wantsGrowth) {
                grow();
            }
        } finally {
            resizing.unlock();
        }
    }

    private boolean isPrepared() {
        return !isEnabled || (coversStorage() && !wantsGrowth);
    }

    private boolean coversStorage() {
        List<ImageSite> known = exports;
        return image.device().equals(device) && (known == null || known.containsAll(storage.exports()));
    }

    /// Also replaces the log after a job has moved the image's file, or an export has connected.
    private void create() throws BlockException {
        Owner format = Objects.requireNonNull(owner);
        boolean hasMoved = device != null;
        List<ImageSite> connected = storage.exports();
        boolean _ = delete();
        int token = format.canStoreToken() ? ThreadLocalRandom.current().nextInt(1, Integer.MAX_VALUE) : 0;
        FileCalls.run(() -> {
            file = createFile(token, hasMoved);
        });
        try {
            format.storeToken(exists() ? token : 0);
        } catch (BlockException e) {
            boolean _ = delete();
            throw e;
        }
        boolean isLocalFile =
                connected.isEmpty() && Objects.requireNonNull(site).image() != null;
        exports = isLocalFile ? null : connected;
        device = image.device();
    }

    /// Returns null if the image cannot have a log.
    private @Nullable MappingLogFile createFile(int token, boolean hasMoved) {
        try {
            // The site from the opening stays right if the file has been renamed since.
            MappingLogSite where = Objects.requireNonNull(site);
            if (hasMoved || where.image() == null) {
                where = MappingLogSite.of(image, token);
            }
            Set<Long> servers = storage.servers();
            hasTimes = servers != null && where.hasTimes();
            boolean showsOtherWriters = hasTimes || token != 0;
            if (servers != null && servers.size() <= MappingLogFile.SERVERS_MAX && showsOtherWriters) {
                return createFile(where, token, servers);
            }
            LOG.info("{}: this storage has no mapping log, so each allocating write is flushed", image.description());
        } catch (IOException e) {
            LOG.warn(
                    "{}: cannot create a mapping log, so each allocating write is flushed: {}",
                    image.description(),
                    e.toString());
        }
        return null;
    }

    private static MappingLogFile createFile(MappingLogSite where, int token, Set<Long> servers) throws IOException {
        IOException failure = null;
        for (Path path : where.newPaths()) {
            boolean exists = false;
            try {
                where.create(path);
                exists = true;
                return new MappingLogFile(path, where.origin(token), token, servers);
            } catch (IOException e) {
                boolean _ = exists && path.toFile().delete();
                failure = e;
            }
        }
        throw Objects.requireNonNull(failure);
    }

    private void grow() {
        MappingLogFile current = file;
        try {
            if (current != null) {
                MappingLogFile.Mapping larger = FileCalls.call(current::enlarge);
                lock.lock();
                try {
                    current.use(larger);
                } finally {
                    lock.unlock();
                }
            }
        } catch (IOException e) {
            LOG.debug("{}: the mapping log cannot grow: {}", image.description(), e.toString());
        }
        wantsGrowth = false;
    }

    /// Whether an [#append] is expected to fit, without a [#prepare].
    public boolean hasRoom() {
        lock.lock();
        try {
            return !isEnabled || (isPrepared() && file != null && file.free() >= FREE_MIN);
        } finally {
            lock.unlock();
        }
    }

    /// Logs a change, or else notes that the log [#isBehind]. It does not wait for the drive.
    public void append(long key, long one, long other) {
        if (!isEnabled) {
            return;
        }
        lock.lock();
        try {
            if (file == null || file.free() == 0) {
                missed++;
                isBehind = true;
                return;
            }
            if (file.count() == 0) {
                // A write that begins now either sees this, or is counted below.
                needsTimes = hasTimes;
                storeTimes(file);
            }
            file.append(key, one, other);
            logged++;
            if (file.free() == FREE_MIN && file.canGrow()) {
                wantsGrowth = true;
            }
        } finally {
            lock.unlock();
        }
    }

    /// Whether a visible change is neither logged nor committed.
    public boolean isBehind() {
        return isBehind;
    }

    /// Returns the position after the last change. No change may be between its [#append] and its table meanwhile.
    public Position position() {
        lock.lock();
        try {
            return new Position(logged, missed);
        } finally {
            lock.unlock();
        }
    }

    /// Drops the changes before a position, which are now durable in the image.
    public void committed(Position position) {
        lock.lock();
        try {
            isBehind &= missed > position.missed();
            long later = logged - position.logged();
            if (file != null && file.count() > later) {
                file.drop((int) (file.count() - later));
                needsTimes &= later > 0;
            }
        } finally {
            lock.unlock();
        }
    }

    /// Drops all logged changes, so that a kill leaves the image as a power cut would. A commit that has failed calls
    /// it, because the kernel may have lost their data.
    public void clear() {
        lock.lock();
        try {
            if (file != null) {
                file.drop(file.count());
            }
        } finally {
            lock.unlock();
        }
    }

    /// Notes that a write to the image's file begins. While the log is empty, that takes no lock and reads no clock.
    void beginWrite() {
        writesInFlight.incrementAndGet();
        updateTimes();
    }

    /// Notes that a write has ended.
    ///
    /// @param beganMillis when it began, or 0 if that is unknown
    void endWrite(long beganMillis) {
        writesInFlight.decrementAndGet();
        if (beganMillis - TICK_MILLIS > earliestMillis.get()) {
            earliestMillis.accumulateAndGet(beganMillis - TICK_MILLIS, Math::max);
        }
        updateTimes();
    }

    private void updateTimes() {
        if (!needsTimes) {
            return;
        }
        lock.lock();
        try {
            if (file != null) {
                storeTimes(file);
            }
        } finally {
            lock.unlock();
        }
    }

    /// Stores the bounds of the modification time that this process can have given the image.
    private void storeTimes(MappingLogFile target) {
        // A write that ends after this has been read calls this method again.
        long margin = writesInFlight.get() > 0 ? IN_FLIGHT_MILLIS : 0;
        latestMillis = Math.max(latestMillis, Instant.now().toEpochMilli());
        target.setTimes(earliestMillis.get(), latestMillis + margin);
    }

    /// Whether the log has a file, which [#close] deletes.
    public boolean exists() {
        return file != null;
    }

    /// Deletes the file and the image's token. The tables have been committed, or that has failed.
    public void close() throws BlockException {
        resizing.lock();
        try {
            isEnabled = false;
            if (delete() && owner != null) {
                owner.storeToken(0);
            }
        } finally {
            resizing.unlock();
        }
    }

    /// @return whether there was a file, which still belonged to this process
    private boolean delete() {
        MappingLogFile old;
        lock.lock();
        try {
            old = file;
            file = null;
            if (old != null && old.count() > 0) {
                missed++;
                isBehind = true;
            }
        } finally {
            lock.unlock();
        }
        try {
            return old != null && FileCalls.call(old::delete);
        } catch (IOException e) {
            LOG.warn("{}: cannot delete its mapping log: {}", image.description(), e.toString());
            return true;
        }
    }
}
