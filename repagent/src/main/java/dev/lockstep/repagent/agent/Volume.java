package dev.lockstep.repagent.agent;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.RangeLock.Hold;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.bitmap.RegionLog;
import dev.lockstep.block.bitmap.Unconfirmed;
import dev.lockstep.block.bitmap.WriteIntentBitmap;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.repagent.Protocol;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.UUID;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A protected disk, and what is known of its replica.
///
/// **Order.** Whoever changes a range of the disk, or reads it for the hub, holds the range until
/// what it did is in the queue: so the queue has the changes of each byte in the order in which the
/// disk had them.
final class Volume {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");
    private static final int UNREADABLE_MAX = 1024;

    final String name;
    final Gate disk;
    /// The size that the bitmaps cover and the hub knows. It lags behind a disk that has grown, until
    /// [#adoptSize].
    volatile long size;

    volatile WriteIntentBitmap log;
    private final Path logFile;
    final RangeLock ranges = new RangeLock(Protocol.SECTOR_BYTES);

    /// Serialises the background work on the bitmaps, [#adoptSize] and [#closeLog]. Taken before any range.
    /// Guests never take it.
    private final ReentrantLock maintenance = new ReentrantLock();

    private boolean isClosed;

    /// What the hub calls it; it gives it a number on each connection.
    volatile long id;

    /// The machine runs at the hub, which brings this disk up to date: it is half one state and
    /// half another, and no guest may use it.
    volatile boolean returning;

    /// Whether a hub takes what is written to it.
    volatile boolean reported;

    /// What the hub has to read. Bits are cleared, and the sets below are used, under the queue's
    /// lock alone.
    volatile ClusterBitmap stale;

    /// What of it need not differ: it is known from the region log alone.
    volatile ClusterBitmap suspect;

    /// What the disk could not be read for. The hub keeps what it had there, and has moments
    /// nevertheless.
    volatile ClusterBitmap unreadable;

    /// What is in the queue or under way, and may be lost.
    volatile Unconfirmed unconfirmed;

    /// The moment that the hub reads, if it does not read the disk as it is. It changes while
    /// nobody else holds any range.
    volatile @Nullable RoundSnapshot moment;

    private final Runnable onLogFailure;

    /// A disk whose replica may differ wherever the log has marks.
    ///
    /// @param onLogFailure runs when the write-intent bitmap is disabled
    Volume(String name, Gate disk, Path logFile, Runnable onLogFailure) throws BlockException {
        this.onLogFailure = onLogFailure;
        this.name = name;
        this.disk = disk;
        this.logFile = logFile;
        this.size = disk.size();
        this.log = openLog(size);
        returning = log.baseline().equals(Protocol.RETURNING);
        long clusters = Math.ceilDiv(size, (long) Protocol.CLUSTER_BYTES);
        stale = new ClusterBitmap(clusters);
        suspect = new ClusterBitmap(clusters);
        unreadable = new ClusterBitmap(clusters);
        unconfirmed = new Unconfirmed(clusters);
        log.addMarkedTo(suspect, Protocol.CLUSTER_BYTES);
        stale.setAll(suspect);
    }

    private WriteIntentBitmap openLog(long bytes) throws BlockException {
        return new WriteIntentBitmap(logFile, RegionLog.open(logFile, bytes), bytes, new WriteIntentBitmap.Listener() {
            @Override
            public void disabled(BlockException cause) {
                LOG.warn(
                        "cannot write the write-intent bitmap of volume '{}': {}. After a crash the whole volume will be compared",
                        name,
                        cause.getMessage());
                onLogFailure.run();
            }

            @Override
            public void notInvalidated(BlockException failure) {
                LOG.error("{}. Delete the file before the agent starts again", failure.getMessage());
            }
        });
    }

    /// Whether the disk has another size than the hub knows. No point is exact while it has.
    boolean isResized() {
        return disk.size() != size;
    }

    /// Whether the disk has a new size that [#adoptSize] can take over.
    boolean hasGrown() {
        long bytes = disk.size();
        return bytes > size && bytes % Protocol.SECTOR_BYTES == 0;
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
                log = openLog(bytes);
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

    /// Does the periodic work that may wait for a slow disk: see [#tidyLog] and [#retryUnreadable].
    ///
    /// @param isClosing also clear the marks of regions that were written just now
    void maintain(SendQueue outgoing, boolean isClosing) {
        maintenance.lock();
        try {
            if (!isClosed) {
                if (!isClosing) {
                    retryUnreadable(outgoing);
                }
                tidyLog(outgoing, isClosing);
                log.flush();
            }
        } catch (BlockException e) {
            LOG.debug("cannot clear marks in the write-intent bitmap of '{}': {}", name, e.getMessage());
        } finally {
            maintenance.unlock();
        }
    }

    /// The cluster in which an offset lies.
    static long cluster(long offset) {
        return offset / Protocol.CLUSTER_BYTES;
    }

    /// The first cluster that begins at or after an offset.
    static long clusterAfter(long offset) {
        return Math.ceilDiv(offset, (long) Protocol.CLUSTER_BYTES);
    }

    /// What the hub reads in this round.
    ClusterBitmap wanted() {
        RoundSnapshot now = moment;
        return now == null ? stale : now.left();
    }

    /// The hub reads a range before it has a moment of the machine again. Called under the queue's
    /// lock: without it a bit is there a moment before it counts.
    void markStale(long offset, long length) {
        stale.set(cluster(offset), clusterAfter(offset + length));
    }

    /// The first cluster after those that lie wholly before an offset: the last one may be shorter.
    long wholeBefore(long offset) {
        return offset == size ? stale.size() : cluster(offset);
    }

    /// What the hub has yet to read, in this round and later.
    long staleBytes() {
        RoundSnapshot now = moment;
        return (stale.count() + (now == null ? 0 : now.left().count())) * Protocol.CLUSTER_BYTES;
    }

    /// How long it is.
    long sectors() {
        return size / Protocol.SECTOR_BYTES;
    }

    /// Reads what the hub reads in this round.
    void read(long offset, ByteBuffer target) throws BlockException {
        RoundSnapshot now = moment;
        if (now == null) {
            disk.read(offset, target);
        } else {
            now.read(offset, target);
        }
    }

    /// Goes through a range that could not be read, and gives up the clusters at fault. More than
    /// some are no bad sectors but a disk that fails: those stay stale, and there is no moment.
    ///
    /// @return whether there were any
    boolean giveUp(long offset, long length, SendQueue outgoing) {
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

    /// Has the hub read what can be read again. Not while it reads a moment: what was given up of
    /// that is not kept when the guest writes there.
    private void retryUnreadable(SendQueue outgoing) {
        for (long next = unreadable.nextSet(0); next < unreadable.size(); next = unreadable.nextSet(next + 1)) {
            long at = next;
            try (Hold _ = ranges.shared(at * Protocol.CLUSTER_BYTES, Protocol.CLUSTER_BYTES)) {
                if (moment == null && isReadable(at)) {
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
            read(offset, CopyBuffers.allocate(length));
            return true;
        } catch (BlockException _) {
            return false;
        }
    }

    /// What of it cannot be read.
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

    /// The same for people, and what to do; empty if it can be read.
    String unreadable() {
        return unreadable.count() == 0
                ? ""
                : "%d KiB of the disk '%s' cannot be read, the first at 0x%x, and the hub keeps what it last had there: replace the disk, or have the guest write there anew"
                        .formatted(unreadableBytes() >> 10, name, unreadable.nextSet(0) * Protocol.CLUSTER_BYTES);
    }

    /// Stores the log and closes it: nobody changes the disk any more.
    void closeLog() throws BlockException {
        maintenance.lock();
        try (WriteIntentBitmap closing = log) {
            isClosed = true;
            closing.flush();
        } finally {
            maintenance.unlock();
        }
    }

    /// Whether the log speaks of no replica yet, and has everything marked.
    boolean isNew() {
        return !log.isDisabled() && log.baseline().equals(RegionLog.NOTHING);
    }

    /// Something else has written to the disk: all of it may differ.
    void compareAll(SendQueue outgoing) throws BlockException {
        LOG.warn("'{}' was changed without its agent: all of it is compared", name);
        log.mark(0, size);
        outgoing.exclusively(this::suspectAll);
    }

    /// The replica is another one, of which nothing is known. Called under the queue's lock.
    void suspectAll() {
        suspect.set(0, suspect.size());
        stale.set(0, stale.size());
    }

    /// Whether nothing says that the replica of a range may differ. Called under the queue's lock.
    boolean isReplicated(long offset, long length) {
        long from = cluster(offset);
        long to = clusterAfter(offset + length);
        return stale.noneSet(from, to)
                && wanted().noneSet(from, to)
                && unreadable.noneSet(from, to)
                && unconfirmed.noneSet(from, to);
    }

    /// Has the log speak of another replica, of which everything is stale. If this disk was
    /// returning, the hub has brought it up to date: otherwise it would go on with that.
    void rebase(UUID replica) throws BlockException {
        returning = false;
        log.rebase(replica);
    }

    /// The hub brings the disk up to date from now on.
    void beginReturn() throws BlockException {
        returning = true;
        ranges.exclusive(0, size).close();
        if (!log.baseline().equals(Protocol.RETURNING)) {
            log.rebase(Protocol.RETURNING);
        }
        if (log.isDisabled()) {
            // A crash would leave no sign that the disk is inconsistent.
            throw new BlockException(
                    BlockException.Kind.IO, "cannot start the failback: %s cannot be written".formatted(logFile));
        }
    }

    /// The disk is the newest again, and as the replica. Called under the queue's lock.
    void endReturn() {
        suspect.clear();
        stale.clear();
        returning = false;
    }

    /// Clears the marks in the log of what both the disk and the hub have for good.
    ///
    /// @param all also where the guest wrote a moment ago
    void tidyLog(SendQueue outgoing, boolean all) throws BlockException {
        LastState.confirm(logFile);
        ClusterBitmap resting = new ClusterBitmap(log.regions());
        for (long region = log.nextMarked(0); region < resting.size(); region = log.nextMarked(region + 1)) {
            boolean rests = log.isIdle(region) || all;
            // Whoever marked it before that may still be writing.
            try (var hold = ranges.tryExclusive(start(region), length(region))) {
                if (rests && hold != null) {
                    resting.set(region);
                }
            }
        }
        if (resting.count() == 0) {
            return;
        }
        // After a power cut the disk must not be older than a replica that is said to be equal.
        disk.flush();
        for (long region = resting.nextSet(0); region < resting.size(); region = resting.nextSet(region + 1)) {
            long next = region;
            outgoing.exclusively(() -> clearMark(next));
        }
    }

    /// Clears the mark of a region that the replica has, and that nobody has written to since the
    /// disk was flushed. Called under the queue's lock.
    private void clearMark(long region) {
        try (var hold = ranges.tryExclusive(start(region), length(region))) {
            if (hold != null && isReplicated(start(region), length(region)) && log.isIdle(region)) {
                log.clear(region);
            }
        }
    }

    private static long start(long region) {
        return region * RegionLog.REGION_BYTES;
    }

    private long length(long region) {
        return Math.min(RegionLog.REGION_BYTES, size - start(region));
    }
}
