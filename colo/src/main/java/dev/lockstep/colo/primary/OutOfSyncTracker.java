package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.bitmap.RegionLog;
import dev.lockstep.colo.PairNodes;
import dev.lockstep.colo.machine.Diverged;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.nbd.MarkedBytes;
import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// Tracks the clusters that may be out of sync: those written since the last flush that succeeded on
/// both nodes, or all if no peer has been in sync. Thread-safe.
///
/// A write is added when both disks have finished it, before it is acknowledged. A flush sets the
/// current set aside and starts an empty one. If it succeeds on both nodes the old set is discarded;
/// otherwise it is merged back.
///
/// The write-intent bitmap is a coarser, durable superset, from which tracking resumes after a crash.
///
/// @hidden
public final class OutOfSyncTracker implements MarkedBytes, AutoCloseable {
    /// The granularity of tracking and resync.
    static final int CLUSTER_BYTES = 64 << 10;

    /// The minimum interval for clearing marks, so that an occasionally written region costs at most
    /// one sync in it.
    private static final long CLEAR_INTERVAL_NANOS = TimeUnit.MINUTES.toNanos(1);

    /// A writer locks its range until it has added it.
    final RangeLock ranges = new RangeLock();

    /// The clusters in which a local write failed, so that the disks may differ.
    final ClusterBitmap differing;

    /// Guards: `flushing`, and every change of `current`.
    private final ReentrantLock lock = new ReentrantLock();

    private final List<ClusterBitmap> flushing = new ArrayList<>();
    private final long diskBytes;
    private volatile ClusterBitmap current;
    private volatile boolean peerHoldsRest;

    /// Null if the bitmap's file cannot be written.
    private final @Nullable PairIntentLog log;

    private long clearedNanos = System.nanoTime();

    /// Creates an empty tracker without a write-intent bitmap.
    OutOfSyncTracker(long diskBytes) {
        this(diskBytes, null);
    }

    private OutOfSyncTracker(long diskBytes, @Nullable PairIntentLog log) {
        this.diskBytes = diskBytes;
        this.log = log;
        this.current = emptySet(diskBytes);
        this.differing = emptySet(diskBytes);
        if (log != null && log.wholeIn().isPresent()) {
            log.addTo(current);
        }
    }

    /// Opens the write-intent bitmap and resumes tracking from it.
    ///
    /// @param state the state file, beside which the bitmap is kept
    /// @param guard runs the marks that need I/O
    /// @throws IOException if the bitmap can be neither used nor deleted
    public static OutOfSyncTracker open(Path state, PairNodes nodes, IoGuard guard) throws IOException {
        long diskBytes = nodes.disk().size();
        long[] starts =
                nodes.parts().stream().skip(1).mapToLong(PairNodes.Part::offset).toArray();
        Path file = state.resolveSibling(state.getFileName() + ".regions");
        return new OutOfSyncTracker(diskBytes, PairIntentLog.open(file, guard, diskBytes, starts));
    }

    /// Returns the generation in which the peer was last in sync, if the bitmap covers all changes
    /// since.
    public Optional<Nonce> wholeIn() {
        return log == null ? Optional.empty() : log.wholeIn();
    }

    /// Makes the log refer to the generation in which the peer was last in sync, or to none. It is called
    /// before each store of a record.
    ///
    /// @return whether that changed, so that everything is marked until the next [#compact]
    public boolean rebase(Optional<Nonce> lastSynced) throws BlockException {
        return log != null && log.rebase(lastSynced);
    }

    /// Clears the marks of regions that the peer has, at most once a minute unless `all` is set. It is called
    /// after each store of a record.
    public void compact(boolean all) throws BlockException {
        if (log != null && (all || System.nanoTime() - clearedNanos > CLEAR_INTERVAL_NANOS)) {
            log.clearMarks(all, this::holdIfOnPeer);
            clearedNanos = System.nanoTime();
        }
    }

    /// Forgets all ranges, on a secondary whose primary has taken note of them.
    public void clear() {
        endFlush(beginFlush(), true);
    }

    private RangeLock.@Nullable Hold holdIfOnPeer(long region) {
        long offset = region * RegionLog.REGION_BYTES;
        long end = Math.min(diskBytes, offset + RegionLog.REGION_BYTES);
        RangeLock.Hold hold = ranges.tryExclusive(offset, end - offset);
        if (hold != null && !isOnPeer(offset / CLUSTER_BYTES, Math.ceilDiv(end, CLUSTER_BYTES))) {
            hold.close();
            return null;
        }
        return hold;
    }

    private boolean isOnPeer(long from, long to) {
        lock.lock();
        try {
            return current.noneSet(from, to)
                    && flushing.stream().allMatch(set -> set.noneSet(from, to))
                    && differing.noneSet(from, to);
        } finally {
            lock.unlock();
        }
    }

    /// Returns the regions that this node may have written as the primary without replicating them.
    public Optional<Diverged> diverged() {
        return log == null ? Optional.empty() : log.diverged();
    }

    /// Adds the diverged regions from a former primary's reply, so that the resync overwrites them.
    public void heed(Message.Reply reply) throws BlockException {
        if (!(reply instanceof Message.Known known) || known.diverged().isEmpty()) {
            return;
        }
        BitSet regions = known.diverged().get().regions();
        for (int region = regions.nextSetBit(0);
                region >= 0 && region < Math.ceilDiv(diskBytes, (long) RegionLog.REGION_BYTES);
                region = regions.nextSetBit(region + 1)) {
            long offset = (long) region * RegionLog.REGION_BYTES;
            change(offset, Math.min(RegionLog.REGION_BYTES, diskBytes - offset));
        }
    }

    /// Adds a range that is changed by something other than a write of the guest.
    public void change(long offset, long length) throws BlockException {
        begin(offset, length);
        add(offset, length);
    }

    /// Marks a range in the write-intent bitmap, or returns false if that needs I/O.
    boolean beginNow(long offset, long length) {
        return log == null || log.markNow(offset, length);
    }

    /// Durably marks a range in the write-intent bitmap.
    void begin(long offset, long length) throws BlockException {
        if (log != null) {
            log.mark(offset, length);
        }
    }

    @Override
    public void close() throws IOException {
        if (log != null) {
            log.close();
        }
    }

    /// Sets whether the peer is in sync outside the tracked clusters.
    void peerHolds(boolean rest) {
        peerHoldsRest = rest;
    }

    @Override
    public long nextMarked(long offset) {
        return peerHoldsRest ? nextNoted(offset) : offset;
    }

    private long nextNoted(long offset) {
        lock.lock();
        try {
            long cluster = current.nextSet(offset / CLUSTER_BYTES);
            for (ClusterBitmap set : flushing) {
                cluster = Math.min(cluster, set.nextSet(offset / CLUSTER_BYTES));
            }
            return Math.max(offset, cluster * CLUSTER_BYTES);
        } finally {
            lock.unlock();
        }
    }

    @Override
    public long nextUnmarked(long offset) {
        if (!peerHoldsRest) {
            return diskBytes;
        }
        lock.lock();
        try {
            long cluster = offset / CLUSTER_BYTES;
            long before;
            do {
                before = cluster;
                cluster = current.nextClear(cluster);
                for (ClusterBitmap set : flushing) {
                    cluster = set.nextClear(cluster);
                }
            } while (cluster != before);
            return Math.max(offset, cluster * CLUSTER_BYTES);
        } finally {
            lock.unlock();
        }
    }

    /// Returns an empty set of clusters for a disk.
    static ClusterBitmap emptySet(long diskBytes) {
        return new ClusterBitmap((diskBytes + CLUSTER_BYTES - 1) / CLUSTER_BYTES);
    }

    /// Adds every cluster that the range of bytes touches.
    static void add(ClusterBitmap set, long offset, long length) {
        set.set(offset / CLUSTER_BYTES, (offset + length - 1) / CLUSTER_BYTES + 1);
    }

    /// Adds a range. If a flush replaces the current set meanwhile, the range is added to the new one
    /// too.
    void add(long offset, long length) {
        ClusterBitmap set;
        do {
            set = current;
            add(set, offset, length);
        } while (set != current);
    }

    /// Sets the current set aside and returns it. Call it before flushing either disk.
    ClusterBitmap beginFlush() {
        lock.lock();
        try {
            ClusterBitmap before = current;
            current = emptySet(diskBytes);
            flushing.add(before);
            return before;
        } finally {
            lock.unlock();
        }
    }

    /// @param durable whether both children have flushed
    void endFlush(ClusterBitmap before, boolean durable) {
        lock.lock();
        try {
            flushing.remove(before);
            if (!durable) {
                current.setAll(before);
            }
        } finally {
            lock.unlock();
        }
    }

    /// Returns the number of bytes that may be out of sync.
    public long bytes() {
        return bytes(all(), diskBytes);
    }

    /// Returns the size of a set's clusters, at most the size of the disk.
    static long bytes(ClusterBitmap set, long diskBytes) {
        return Math.min(diskBytes, set.count() * CLUSTER_BYTES);
    }

    /// Returns a snapshot of the clusters that may be out of sync.
    ClusterBitmap all() {
        lock.lock();
        try {
            ClusterBitmap all = emptySet(diskBytes);
            all.setAll(current);
            flushing.forEach(all::setAll);
            return all;
        } finally {
            lock.unlock();
        }
    }
}
