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

/// What the peer may lack: every cluster written since the last point that was durable on both
/// sides, or everything as long as no peer held the whole disk.
///
/// A write is added once both children are done with it, before it is acknowledged. A flush sets
/// what was added before it aside and begins an empty set; it covers just those writes, so once it
/// has succeeded on both sides that set is forgotten, and otherwise it is taken back.
///
/// A log on stable storage names more coarsely what a process after a crash has to begin with.
///
/// @hidden
public final class Lacking implements MarkedBytes, AutoCloseable {
    /// The grain at which two disks are compared and copied.
    static final int CLUSTER_BYTES = 64 << 10;

    /// A region that is written to now and then is to cost a sync once in this time.
    private static final long TIDY_NANOS = TimeUnit.MINUTES.toNanos(1);

    /// Whoever changes a range holds it until what the peer may lack of it has been added.
    final RangeLock ranges = new RangeLock();

    /// Where the local disk failed, so that the peer may hold something else.
    final ClusterBitmap differing;

    /// Guards: `flushing`, and every change of `current`.
    private final ReentrantLock lock = new ReentrantLock();

    private final List<ClusterBitmap> flushing = new ArrayList<>();
    private final long diskBytes;
    private volatile ClusterBitmap current;
    private volatile boolean peerHoldsRest;

    /// Null if there is no room for one.
    private final @Nullable CrashLog log;

    private long tidiedNanos = System.nanoTime();

    /// Nothing yet, and no log.
    Lacking(long diskBytes) {
        this(diskBytes, null);
    }

    private Lacking(long diskBytes, @Nullable CrashLog log) {
        this.diskBytes = diskBytes;
        this.log = log;
        this.current = emptySet(diskBytes);
        this.differing = emptySet(diskBytes);
        if (log != null && log.wholeIn().isPresent()) {
            log.addTo(current);
        }
    }

    /// What was noted until the last process ended.
    ///
    /// @param state where the state of the disk is kept; the log is beside it
    /// @throws IOException if the log can neither be used nor removed
    public static Lacking open(Path state, PairNodes nodes) throws IOException {
        long diskBytes = nodes.disk().size();
        long[] starts =
                nodes.parts().stream().skip(1).mapToLong(PairNodes.Part::offset).toArray();
        Path file = state.resolveSibling(state.getFileName() + ".regions");
        return new Lacking(diskBytes, CrashLog.open(file, diskBytes, starts));
    }

    /// The generation since which the log has what the peer may lack.
    public Optional<Nonce> wholeIn() {
        return log == null ? Optional.empty() : log.wholeIn();
    }

    /// Makes the log refer to the generation in which the peer was last in sync, or to none. It is called
    /// before each store of a record.
    ///
    /// @return whether that changed, so that everything is marked until the next [#compact]
    public boolean rebase(Optional<Nonce> lastSynced) throws BlockException {
        return log != null && log.follow(lastSynced);
    }

    /// Clears the marks of regions that the peer has, at most once a minute unless `all` is set. It is called
    /// after each store of a record.
    public void compact(boolean all) throws BlockException {
        if (log != null && (all || System.nanoTime() - tidiedNanos > TIDY_NANOS)) {
            log.tidy(all, this::holdIfOnPeer);
            tidiedNanos = System.nanoTime();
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

    /// What this disk may hold and its secondary never had, if it led; for a side that follows now.
    public Optional<Diverged> diverged() {
        return log == null ? Optional.empty() : log.diverged();
    }

    /// Adds what only a former primary holds, if this is one's reply. It is overwritten there if
    /// the two are paired.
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

    /// Adds a range that changes otherwise than by a write of the guest.
    public void change(long offset, long length) throws BlockException {
        begin(offset, length);
        add(offset, length);
    }

    /// Notes for the time after a crash that a range is about to be written to, if that needs no
    /// waiting.
    boolean beginNow(long offset, long length) {
        return log == null || log.markNow(offset, length);
    }

    /// The same. On return it is on stable storage.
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

    /// Says whether what is not in the set is on the peer.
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

    /// No cluster of a disk.
    static ClusterBitmap emptySet(long diskBytes) {
        return new ClusterBitmap((diskBytes + CLUSTER_BYTES - 1) / CLUSTER_BYTES);
    }

    /// Adds every cluster that the range of bytes touches.
    static void add(ClusterBitmap set, long offset, long length) {
        set.set(offset / CLUSTER_BYTES, (offset + length - 1) / CLUSTER_BYTES + 1);
    }

    /// A flush that begins meanwhile may already have set aside, and failed with, the set that this
    /// was added to; so it is added again until that did not happen.
    void add(long offset, long length) {
        ClusterBitmap set;
        do {
            set = current;
            add(set, offset, length);
        } while (set != current);
    }

    /// Call before either child is flushed.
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

    /// How many bytes the peer may lack.
    public long bytes() {
        return bytes(all(), diskBytes);
    }

    /// How many bytes the clusters of a set have, or at the end of the disk a few more.
    static long bytes(ClusterBitmap set, long diskBytes) {
        return Math.min(diskBytes, set.count() * CLUSTER_BYTES);
    }

    /// All that the peer may lack now.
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
