package dev.lockstep.repagent.agent;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.RangeLock.Hold;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.bitmap.Unconfirmed;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.intent.WriteIntentBitmap;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.repagent.Protocol;
import java.nio.file.Path;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A protected disk and the state of its replica.
///
/// **Ordering.** A thread that changes a range, or reads it for the hub, holds the range until the result is
/// queued. The queue therefore has the changes to each byte in the same order as the disk.
final class Volume {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");
    private static final int UNREADABLE_MAX = 1024;

    final String name;
    final Gate disk;
    /// The size that the bitmaps cover and the hub knows. It lags behind a disk that has grown, until
    /// [#adoptSize].
    volatile long size;

    volatile WriteIntentBitmap log;
    final VolumeHistory history;
    final GuestProcesses guests;
    final BlankScan blankScan;

    /// The file of `log`. A [BitmapMove] changes both.
    volatile Path logFile;

    final RangeLock ranges = new RangeLock(SECTOR_BYTES);

    /// Serialises the background work on the bitmaps, [#adoptSize], [#closeLog] and a [BitmapMove]. Taken before
    /// any range. Guests never take it.
    final ReentrantLock maintenance = new ReentrantLock();

    private boolean isClosed;

    /// The file that holds the disk, if it is known.
    volatile @Nullable Path image;

    /// The ID that the hub assigned in the current session.
    volatile long id;

    /// Whether a failback is updating this disk. It is inconsistent meanwhile, so guest I/O is rejected.
    volatile boolean returning;

    /// Whether a session is sending the writes to this disk.
    volatile boolean reported;

    /// The clusters that the hub has to read. Bits are cleared, and the bitmaps below are used, only under the
    /// queue's lock.
    volatile ClusterBitmap stale;

    /// The stale clusters that may be in sync, because only the write-intent bitmap marks them.
    volatile ClusterBitmap suspect;

    /// The clusters that the disk fails to read. The hub keeps its old data for them, and recovery points continue.
    volatile ClusterBitmap unreadable;

    /// The clusters that are queued or sent but not acknowledged.
    volatile Unconfirmed unconfirmed;

    final DeclinedWrites declined = new DeclinedWrites();

    /// The snapshot from which the hub reads, or null. It changes only while the whole disk is held.
    volatile @Nullable RoundSnapshot snapshot;

    private final Runnable onLogFailure;

    /// The last failure that left the bitmap's file behind. Set before the bitmap is disabled.
    private final AtomicReference<@Nullable OrphanedBitmap> orphan = new AtomicReference<>();

    /// Whether the last flush of the disk has failed.
    private final AtomicBoolean flushFails = new AtomicBoolean();

    /// Opens the write-intent bitmap. Its marked regions start as stale and suspect.
    ///
    /// @param onLogFailure runs when the write-intent bitmap is disabled
    Volume(String name, Gate disk, Path logFile, Runnable onLogFailure) throws BlockException {
        this.onLogFailure = onLogFailure;
        this.name = name;
        this.disk = disk;
        this.logFile = logFile;
        this.size = disk.size();
        this.log = openLog(logFile, size);
        returning = log.baseline().equals(Protocol.RETURNING);
        long clusters = Math.ceilDiv(size, (long) Protocol.CLUSTER_BYTES);
        stale = new ClusterBitmap(clusters);
        suspect = new ClusterBitmap(clusters);
        unreadable = new ClusterBitmap(clusters);
        unconfirmed = new Unconfirmed(clusters);
        log.addMarkedTo(suspect, Protocol.CLUSTER_BYTES);
        stale.setAll(suspect);
        history = new VolumeHistory(this);
        blankScan = new BlankScan(name, disk);
        guests = new GuestProcesses(() -> this.logFile);
    }

    private static WriteIntentFile openLogFile(Path file, long bytes) throws BlockException {
        try {
            return WriteIntentFile.open(file, bytes);
        } catch (BlockException e) {
            if (e.kind() != BlockException.Kind.INVALID) {
                throw e;
            }
            // The bitmap also stores the fence.
            throw new BlockException(
                    e.kind(), e.getMessage() + ". If the machine has been failed over, stop its guest here first", e);
        }
    }

    WriteIntentBitmap openLog(Path file, long bytes) throws BlockException {
        return new WriteIntentBitmap(file, openLogFile(file, bytes), bytes, new WriteIntentBitmap.Listener() {
            @Override
            public void disabled(BlockException cause) {
                LOG.warn(
                        "cannot write the write-intent bitmap of volume '{}': {}. After a crash or a reconnection, all volumes may be compared in full",
                        name,
                        cause.getMessage());
                onLogFailure.run();
            }

            @Override
            public void notInvalidated(BlockException failure) {
                UUID generation = log.baseline();
                // A bitmap that is disabled already, or has no generation, has no baseline.
                if (!generation.equals(WriteIntentFile.NOTHING)) {
                    orphan.updateAndGet(
                            it -> it == null || it.isSuperseded() ? new OrphanedBitmap(generation, failure) : it);
                    LOG.error("{}. Writes to volume '{}' need a new connection to the hub", failure.getMessage(), name);
                }
            }
        });
    }

    /// Whether a restarted agent would know of a write that has just been marked. If not, see [#awaitTracked].
    boolean isTracked() {
        OrphanedBitmap failed = orphan.get();
        return failed == null || failed.isSuperseded();
    }

    /// Waits a limited time for [#isTracked]. The caller holds no range, because the reconnection may need it.
    void awaitTracked() throws BlockException {
        OrphanedBitmap failed = orphan.get();
        if (failed != null) {
            failed.awaitSuperseded();
        }
    }

    /// Records the generation with which the hub has accepted a connection.
    void hubHas(UUID generation) {
        OrphanedBitmap failed = orphan.get();
        if (failed != null) {
            failed.hubHas(generation);
        }
    }

    /// Whether the disk has another size than the hub knows. No point is exact while it has.
    boolean isResized() {
        return disk.size() != size;
    }

    /// Whether the disk has a new size that [#adoptSize] can take over.
    boolean hasGrown() {
        long bytes = disk.size();
        return bytes > size && bytes % SECTOR_BYTES == 0;
    }

    /// Extends the bitmaps to a disk that has grown, and marks the new part. Until then, writes to the new
    /// part need no tracking. Called only while there is no connection to the hub.
    void adoptSize(SendQueue outgoing) throws BlockException {
        maintenance.lock();
        try {
            long bytes = disk.size();
            if (isClosed || !hasGrown()) {
                return;
            }
            try (Hold _ = ranges.exclusive(0, bytes)) {
                boolean wasDisabled = log.isDisabled();
                log.close();
                log = openLog(logFile, bytes);
                if (wasDisabled) {
                    log.disown();
                }
                outgoing.exclusively(() -> enlarge(bytes));
            }
        } finally {
            maintenance.unlock();
        }
    }

    private void enlarge(long bytes) {
        long clusters = clusterAfter(bytes);
        unconfirmed.moveTo(stale);
        unconfirmed = new Unconfirmed(clusters);
        stale = stale.enlarged(clusters);
        suspect = suspect.enlarged(clusters);
        unreadable = unreadable.enlarged(clusters);
        stale.set(cluster(size), clusters);
        size = bytes;
    }

    /// Returns the directory of the write-intent bitmap, which may also hold a [RoundSnapshot].
    Path directory() {
        return logFile.toAbsolutePath().resolveSibling("");
    }

    /// Starts [#maintain] unless it still runs, so that a hung volume delays no other.
    void startMaintenance(SendQueue outgoing) {
        if (!maintenance.isLocked()) {
            Thread.ofVirtual().name("repagent-maintenance").start(() -> maintain(outgoing, false));
        }
    }

    /// Clears write-intent marks, and retries unreadable clusters and declined writes. May block on a slow disk.
    ///
    /// @param isClosing also clear the marks of regions that were written just now
    void maintain(SendQueue outgoing, boolean isClosing) {
        maintenance.lock();
        try {
            if (!isClosed) {
                if (!isClosing) {
                    retryUnreadable(outgoing);
                    markDeclinedStale(outgoing);
                }
                clearSyncedMarks(outgoing, isClosing);
                log.flush();
            }
        } catch (BlockException e) {
            LOG.debug("cannot clear marks in the write-intent bitmap of '{}': {}", name, e.getMessage());
        } finally {
            maintenance.unlock();
        }
    }

    /// Stores the acknowledged position, unless [#maintain] is doing so. That supersedes earlier copies of the disk.
    void storePosition(SendQueue outgoing) throws BlockException {
        if (maintenance.tryLock()) {
            try {
                if (!isClosed) {
                    history.checkpoint(outgoing);
                }
            } finally {
                maintenance.unlock();
            }
        }
    }

    private void markDeclinedStale(SendQueue outgoing) {
        for (var run : declined.overdue()) {
            long length = run.end() - run.first();
            try (var _ = ranges.exclusive(run.first(), length)) {
                outgoing.markStale(this, run.first(), length);
                declined.remove(run.first(), length);
            }
        }
    }

    /// Returns the cluster that contains an offset.
    static long cluster(long offset) {
        return offset / Protocol.CLUSTER_BYTES;
    }

    /// Returns the first cluster that starts at or after an offset.
    static long clusterAfter(long offset) {
        return Math.ceilDiv(offset, (long) Protocol.CLUSTER_BYTES);
    }

    /// Returns the clusters that the hub reads in the current round.
    ClusterBitmap wanted() {
        RoundSnapshot now = snapshot;
        return now == null ? stale : now.left();
    }

    /// Marks a range stale. Called under the queue's lock, because a bit is set slightly before it is counted.
    void markStale(long offset, long length) {
        stale.set(cluster(offset), clusterAfter(offset + length));
    }

    /// Returns the end of the clusters that lie entirely before an offset. The disk's last cluster may be short.
    long wholeBefore(long offset) {
        return offset == size ? stale.size() : cluster(offset);
    }

    /// Returns the amount that the hub still has to read, in this round and later ones.
    long staleBytes() {
        RoundSnapshot now = snapshot;
        return (stale.count() + (now == null ? 0 : now.left().count())) * Protocol.CLUSTER_BYTES;
    }

    /// Returns the size in sectors.
    long sectors() {
        return size / SECTOR_BYTES;
    }

    /// Returns the device from which the hub reads: the snapshot if there is one. The caller holds a range.
    BlockDevice source() {
        RoundSnapshot now = snapshot;
        return now == null ? disk : now.source();
    }

    /// Finds the unreadable clusters of a range after a failed read, and excludes them from the resync. Beyond
    /// [#UNREADABLE_MAX] the disk counts as failing: further clusters stay stale, which stops recovery points.
    ///
    /// @return whether any were found
    boolean excludeUnreadable(long offset, long length, SendQueue outgoing) {
        long before = unreadable.count();
        for (long next = cluster(offset); next < clusterAfter(offset + length); next++) {
            long at = next;
            try (Hold _ = ranges.shared(at * Protocol.CLUSTER_BYTES, Protocol.CLUSTER_BYTES)) {
                if (unreadable.count() < UNREADABLE_MAX && !isReadable(at)) {
                    outgoing.exclusively(() -> {
                        unreadable.set(at);
                        wanted().clear(at);
                    });
                }
            }
        }
        return unreadable.count() > before;
    }

    /// Marks clusters stale that have become readable. Not while a snapshot is active, because it does not preserve
    /// them.
    private void retryUnreadable(SendQueue outgoing) {
        for (long next = unreadable.nextSet(0); next < unreadable.size(); next = unreadable.nextSet(next + 1)) {
            long at = next;
            try (Hold _ = ranges.shared(at * Protocol.CLUSTER_BYTES, Protocol.CLUSTER_BYTES)) {
                if (snapshot == null && isReadable(at)) {
                    outgoing.exclusively(() -> {
                        stale.set(at);
                        unreadable.clear(at);
                    });
                }
            }
        }
    }

    private boolean isReadable(long cluster) {
        long offset = cluster * Protocol.CLUSTER_BYTES;
        int length = (int) Math.min(Protocol.CLUSTER_BYTES, size - offset);
        try {
            source().read(offset, CopyBuffers.allocate(length));
            return true;
        } catch (BlockException _) {
            return false;
        }
    }

    /// Returns the amount that cannot be read.
    long unreadableBytes() {
        return unreadable.count() * Protocol.CLUSTER_BYTES;
    }

    /// Describes what keeps the volume from being fully protected, or returns an empty string.
    String problem() {
        return isResized() && !hasGrown()
                ? "volume '%s' was resized from %d to %d bytes, so no recovery points are created. A protected disk can only grow, to a multiple of 512 bytes"
                        .formatted(name, size, disk.size())
                : unreadable();
    }

    /// Describes the unreadable clusters and the remedy, or returns an empty string if there are none.
    String unreadable() {
        return unreadable.count() == 0
                ? ""
                : ("%d KiB of the disk '%s' cannot be read, the first at 0x%x. The hub keeps its last data for "
                                + "them. Replace the disk, or overwrite these blocks from the guest")
                        .formatted(unreadableBytes() >> 10, name, unreadable.nextSet(0) * Protocol.CLUSTER_BYTES);
    }

    /// Stores and closes the write-intent bitmap. No write may follow.
    void closeLog() throws BlockException {
        blankScan.cancel();
        maintenance.lock();
        try (WriteIntentBitmap closing = log) {
            isClosed = true;
            closing.storeAgain();
        } finally {
            maintenance.unlock();
        }
    }

    /// Whether the write-intent bitmap refers to no generation yet, and so has everything marked.
    boolean isNew() {
        return !log.isDisabled() && log.baseline().equals(WriteIntentFile.NOTHING);
    }

    /// Marks the whole disk suspect, because something other than the agent has written to it.
    void compareAll(SendQueue outgoing) throws BlockException {
        LOG.warn("volume '{}' may have changes that its bitmap lacks, so all of it is compared", name);
        compare(0, size, outgoing);
    }

    /// Marks a range suspect, durably. The part beyond the end of the disk is ignored.
    void compare(long offset, long length, SendQueue outgoing) throws BlockException {
        long end = Math.min(size, offset + length);
        log.mark(offset, end - offset);
        outgoing.exclusively(() -> {
            suspect.set(cluster(offset), clusterAfter(end));
            markStale(offset, end - offset);
        });
    }

    /// Marks the whole disk stale and suspect. Called under the queue's lock.
    void suspectAll() {
        suspect.set(0, suspect.size());
        stale.set(0, stale.size());
    }

    /// Flushes the disk. After a failure the disk may lack writes that the hub has, so the marked regions are
    /// compared again.
    void flush(SendQueue outgoing) throws BlockException {
        try {
            disk.flush();
            flushFails.set(false);
        } catch (BlockException e) {
            if (!flushFails.getAndSet(true)) {
                LOG.warn("cannot flush volume '{}', so its recent writes are compared again: {}", name, e.getMessage());
                outgoing.exclusively(this::suspectMarked);
            }
            throw e;
        }
    }

    private void suspectMarked() {
        if (log.isDisabled()) {
            suspectAll();
        } else {
            log.addMarkedTo(suspect, Protocol.CLUSTER_BYTES);
            log.addMarkedTo(stale, Protocol.CLUSTER_BYTES);
        }
    }

    /// Whether no bitmap indicates that the replica may differ in a range. Called under the queue's lock.
    boolean isReplicated(long offset, long length) {
        long from = cluster(offset);
        long to = clusterAfter(offset + length);
        return stale.noneSet(from, to)
                && wanted().noneSet(from, to)
                && unreadable.noneSet(from, to)
                && !declined.intersects(offset, length)
                && unconfirmed.noneSet(from, to);
    }

    /// Switches the write-intent bitmap to a new generation, with everything marked. This also ends a failback: the
    /// hub would have resumed an unfinished one.
    void rebase(UUID replica) throws BlockException {
        returning = false;
        log.rebase(replica);
    }

    /// Starts a failback: waits for the guest's writes in flight and records that the disk is inconsistent.
    void beginReturn() throws BlockException {
        returning = true;
        ranges.exclusive(0, size).close();
        if (!log.baseline().equals(Protocol.RETURNING)) {
            log.rebase(Protocol.RETURNING);
        }
        if (log.isDisabled()) {
            // A crash would leave no sign that the disk is inconsistent.
            throw new BlockException(
                    BlockException.Kind.IO,
                    "cannot start the failback: %s cannot be written; repair its drive, and restart the agent"
                            .formatted(logFile));
        }
    }

    /// Ends a failback: the disk equals the replica. Called under the queue's lock.
    void endReturn() {
        // The hub acknowledges none of the reads of a failback.
        unconfirmed.moveTo(stale);
        suspect.clear();
        stale.clear();
        returning = false;
    }

    /// Clears the write-intent marks of regions that are durable on both the disk and the hub.
    ///
    /// @param all also clear regions that were written since the previous call
    void clearSyncedMarks(SendQueue outgoing, boolean all) throws BlockException {
        LastState.confirm(logFile);
        ClusterBitmap idle = new ClusterBitmap(log.regions());
        for (long region = log.nextMarked(0); region < idle.size(); region = log.nextMarked(region + 1)) {
            boolean isIdle = log.isIdle(region) || all;
            // A write that marked the region earlier may still be in flight.
            try (var hold = ranges.tryExclusive(start(region), length(region))) {
                if (isIdle && hold != null && outgoing.isReplicated(this, start(region), length(region))) {
                    idle.set(region);
                }
            }
        }
        history.storeFingerprint(idle, outgoing);
        if (idle.count() == 0) {
            return;
        }
        // After a power failure the disk must not be older than a replica that counts as in sync.
        flush(outgoing);
        for (long region = idle.nextSet(0); region < idle.size(); region = idle.nextSet(region + 1)) {
            long next = region;
            outgoing.exclusively(() -> clearMark(next));
        }
    }

    /// Clears the mark of a region that is in sync and has not been written since the flush. Called under the
    /// queue's lock.
    private void clearMark(long region) {
        try (var hold = ranges.tryExclusive(start(region), length(region))) {
            if (hold != null && isReplicated(start(region), length(region)) && log.isIdle(region)) {
                log.clear(region);
            }
        }
    }

    private static long start(long region) {
        return region * WriteIntentFile.REGION_BYTES;
    }

    private long length(long region) {
        return Math.min(WriteIntentFile.REGION_BYTES, size - start(region));
    }
}
