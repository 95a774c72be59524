package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.intent.WriteIntentFile;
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
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReentrantLock;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;

/// Tracks the clusters that may be out of sync: those written since the last flush that succeeded on
/// both nodes, and those that a resync has yet to copy. Thread-safe.
///
/// A write is added when both disks have finished it, before it is acknowledged. A flush sets the
/// current set aside and starts an empty one. If it succeeds on both nodes the old set is discarded;
/// otherwise it is merged back. A resync keeps its clusters in a set that no flush discards.
///
/// The write-intent bitmap is a coarser, durable superset, from which tracking resumes after a crash.
///
/// **Members.** On a volume with members only the write-intent bitmap counts. Every member marks it before it writes
/// to its disk, so two members differ only within the union of their marks. Only [#sweep] clears marks there.
///
/// @hidden
public final class OutOfSyncTracker implements MarkedBytes, AutoCloseable {
    /// The granularity of tracking and resync.
    static final int CLUSTER_BYTES = 64 << 10;

    /// The minimum interval for clearing marks after a store, so that an occasionally written region costs at most
    /// one sync in it.
    private static final long CLEAR_INTERVAL_NANOS = TimeUnit.MINUTES.toNanos(1);

    /// A writer locks its range from before it marks it until it has added it.
    final RangeLock ranges = new RangeLock();

    /// The clusters in which a local write failed, so that the disks may differ.
    final ClusterBitmap differing;

    /// Guards: `aside`, `uncopied`, every change of `current`, and the clearing of a mark.
    private final ReentrantLock lock = new ReentrantLock();

    /// Keeps marks from being cleared while the baseline changes.
    private final Semaphore baseline = new Semaphore(1);

    /// The sets of the flushes in progress, and [#uncopied].
    private final List<ClusterBitmap> aside = new ArrayList<>();

    /// The clusters that the peer gets only from a resync.
    private ClusterBitmap uncopied;

    private final long diskBytes;
    private volatile ClusterBitmap current;
    private volatile boolean peerHoldsRest;

    /// Whether [#invalidate] has been called since the peer was last in sync.
    private volatile boolean invalidated;

    /// Null if the bitmap's file cannot be written.
    private final @Nullable PairIntentLog log;

    private long clearedNanos = System.nanoTime();

    private volatile boolean hasMembers;

    /// The marked regions that were idle in the last sweep. Guarded by `baseline`.
    private BitSet idleInLastSweep = new BitSet();

    /// Creates an empty tracker without a write-intent bitmap.
    OutOfSyncTracker(long diskBytes) {
        this(diskBytes, null);
    }

    OutOfSyncTracker(long diskBytes, @Nullable PairIntentLog log) {
        this.diskBytes = diskBytes;
        this.log = log;
        this.current = emptySet(diskBytes);
        this.differing = emptySet(diskBytes);
        this.uncopied = emptySet(diskBytes);
        aside.add(uncopied);
        if (log != null && log.lastSyncedGeneration().isPresent()) {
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

    /// Follows the rules for a volume with members from now on. Call it before the first baseline of such a volume is
    /// set: that marks every region, including those of the unmarked writes that are in flight now.
    public void useMembers() {
        hasMembers = true;
    }

    boolean hasMembers() {
        return hasMembers;
    }

    /// Returns a view of a secondary's target that marks each write on a volume with members.
    public BlockDevice marking(BlockDevice target) {
        return new MarkingFilter(target, this);
    }

    /// Returns the generation in which the peer was last in sync, if the bitmap covers all changes
    /// since.
    public Optional<Nonce> lastSyncedGeneration() {
        return log == null ? Optional.empty() : log.lastSyncedGeneration();
    }

    /// Makes the log refer to the generation in which the peer was last in sync, or to none. It is called
    /// before each store of a record.
    ///
    /// @return whether that changed, so that the next [#compact] should clear every mark that it can
    public boolean rebase(Optional<Nonce> lastSynced) throws BlockException {
        baseline.acquireUninterruptibly();
        try {
            // A crash right after the change must not turn a partial resync into a full one.
            return log != null && log.rebase(lastSynced, !hasMembers && isAllUncopied());
        } finally {
            baseline.release();
        }
    }

    /// Whether a resync should compare checksums: always with members, and in a pair if no bitmap applied.
    boolean needsChecksums() {
        return hasMembers || invalidated;
    }

    /// Whether [#invalidate] may have added clusters that have no mark.
    private boolean isAllUncopied() {
        lock.lock();
        try {
            return uncopied.count() == uncopied.size();
        } finally {
            lock.unlock();
        }
    }

    /// Clears the marks of regions that the peer has, at most once a minute unless `all` is set. It is called
    /// after each store of a record.
    public void compact(boolean all) throws BlockException {
        if (all || System.nanoTime() - clearedNanos > CLEAR_INTERVAL_NANOS) {
            clearMarks(all ? marked(0, diskBytes) : idleRegions());
            clearedNanos = System.nanoTime();
        }
    }

    /// Returns the marked regions that end in a range of bytes.
    BitSet marked(long from, long to) {
        long end = to == diskBytes ? Math.ceilDiv(to, WriteIntentFile.REGION_BYTES) : to / WriteIntentFile.REGION_BYTES;
        return log == null ? new BitSet() : log.marked(from / WriteIntentFile.REGION_BYTES, end);
    }

    /// Returns the size of the regions that the write-intent bitmap marks.
    public long markedBytes() {
        return (long) marked(0, diskBytes).cardinality() * WriteIntentFile.REGION_BYTES;
    }

    /// Returns the marked regions that have not been written since the previous call.
    BitSet idleRegions() {
        return log == null || hasMembers ? new BitSet() : log.idleRegions();
    }

    /// Whether one of the regions has a write that no flush has covered yet.
    boolean hasUnflushed(BitSet regions) {
        return regions.stream().anyMatch(region -> !noneIn(current, region));
    }

    /// Durably clears the marks of those of the regions that are in sync in a pair.
    void clearMarks(BitSet regions) throws BlockException {
        if (log == null || hasMembers) {
            return;
        }
        baseline.acquireUninterruptibly();
        try {
            regions.stream().forEach(region -> clearIfInSync(log, region));
        } finally {
            baseline.release();
        }
        log.flush();
    }

    private void clearIfInSync(PairIntentLog marks, int region) {
        lock.lock();
        try (var idle = ranges.tryShared((long) region * WriteIntentFile.REGION_BYTES, WriteIntentFile.REGION_BYTES)) {
            if (idle != null
                    && !hasMembers
                    && noneIn(current, region)
                    && noneIn(differing, region)
                    && aside.stream().allMatch(set -> noneIn(set, region))) {
                marks.clear(region);
            }
        } finally {
            lock.unlock();
        }
    }

    /// Durably clears the marks of the regions that were idle in this sweep and in the previous one. Every member has
    /// flushed the writes that were in flight after the previous sweep.
    public void sweep() throws BlockException {
        if (log == null) {
            return;
        }
        baseline.acquireUninterruptibly();
        try {
            BitSet idle = new BitSet();
            marked(0, diskBytes).stream().filter(region -> sweep(log, region)).forEach(idle::set);
            idleInLastSweep = idle;
        } finally {
            baseline.release();
        }
        log.flush();
    }

    /// Returns whether a marked region is idle and keeps its mark.
    private boolean sweep(PairIntentLog marks, int region) {
        try (var unused =
                ranges.tryShared((long) region * WriteIntentFile.REGION_BYTES, WriteIntentFile.REGION_BYTES)) {
            boolean idle = unused != null && marks.isIdle(region) && noneIn(differing, region);
            if (idle && idleInLastSweep.get(region)) {
                marks.clear(region);
                return false;
            }
            return idle;
        }
    }

    private static boolean noneIn(ClusterBitmap set, int region) {
        long clusters = WriteIntentFile.REGION_BYTES / CLUSTER_BYTES;
        return set.noneSet(region * clusters, Math.min(set.size(), (region + 1) * clusters));
    }

    /// Forgets all ranges, on a secondary whose primary has taken note of them.
    public void clear() {
        replaceUncopied(emptySet(diskBytes));
        endFlush(beginFlush(), true);
    }

    /// Marks every cluster as out of sync. The caller then sets a new baseline, which makes that durable.
    void invalidate() {
        ClusterBitmap all = emptySet(diskBytes);
        all.set(0, all.size());
        replaceUncopied(all);
        invalidated = true;
    }

    /// Returns the clusters that a new resync must copy. In a pair they stay out of sync until it clears them in that
    /// set.
    ///
    /// @param peerRegions the marks of a member; empty if it has no write-intent bitmap
    ClusterBitmap beginResync(Optional<BitSet> peerRegions) {
        if (hasMembers) {
            return union(diverged().map(Diverged::regions), peerRegions);
        }
        lock.lock();
        try {
            replaceUncopied(all());
            peerHoldsRest = true;
            return uncopied;
        } finally {
            lock.unlock();
        }
    }

    /// Returns the clusters in either set of regions, or all clusters if a set is unknown.
    private ClusterBitmap union(Optional<BitSet> ours, Optional<BitSet> theirs) {
        ClusterBitmap union = emptySet(diskBytes);
        if (ours.isEmpty() || theirs.isEmpty()) {
            union.set(0, union.size());
            return union;
        }
        long clusters = WriteIntentFile.REGION_BYTES / CLUSTER_BYTES;
        IntStream.concat(ours.get().stream(), theirs.get().stream())
                .filter(region -> region * clusters < union.size())
                .forEach(region -> union.set(region * clusters, Math.min(union.size(), (region + 1) * clusters)));
        return union;
    }

    /// Records that the peer has everything, although not all of it may be flushed.
    void peerInSync() {
        replaceUncopied(emptySet(diskBytes));
        peerHoldsRest = true;
        invalidated = false;
    }

    private void replaceUncopied(ClusterBitmap next) {
        lock.lock();
        try {
            aside.set(aside.indexOf(uncopied), next);
            uncopied = next;
        } finally {
            lock.unlock();
        }
    }

    /// Returns the regions that this node may have written as the primary of a pair without replicating them, or in
    /// which it may differ from another member.
    public Optional<Diverged> diverged() {
        return log == null ? Optional.empty() : log.diverged();
    }

    /// Adds the diverged regions from a former primary's reply, so that the resync overwrites them.
    public void addDiverged(Message.Reply reply) throws BlockException {
        if (hasMembers
                || !(reply instanceof Message.Known known)
                || known.diverged().isEmpty()) {
            return;
        }
        BitSet regions = known.diverged().get().regions();
        for (int region = regions.nextSetBit(0);
                region >= 0 && region < Math.ceilDiv(diskBytes, (long) WriteIntentFile.REGION_BYTES);
                region = regions.nextSetBit(region + 1)) {
            long offset = (long) region * WriteIntentFile.REGION_BYTES;
            change(offset, Math.min(WriteIntentFile.REGION_BYTES, diskBytes - offset));
        }
    }

    /// Adds a range that is changed by something other than a write of the guest.
    public void change(long offset, long length) throws BlockException {
        // The caller holds no range. A region that is added first keeps its mark, or is marked again.
        lock.lock();
        try {
            add(offset, length);
        } finally {
            lock.unlock();
        }
        begin(offset, length);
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

    @Override
    public long nextMarked(long offset) {
        return peerHoldsRest ? nextNoted(offset) : offset;
    }

    private long nextNoted(long offset) {
        lock.lock();
        try {
            long cluster = current.nextSet(offset / CLUSTER_BYTES);
            for (ClusterBitmap set : aside) {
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
                for (ClusterBitmap set : aside) {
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
            aside.add(before);
            return before;
        } finally {
            lock.unlock();
        }
    }

    /// @param durable whether both children have flushed
    void endFlush(ClusterBitmap before, boolean durable) {
        lock.lock();
        try {
            aside.remove(before);
            if (!durable) {
                current.setAll(before);
            }
        } finally {
            lock.unlock();
        }
    }

    /// Returns the number of bytes that may be out of sync.
    public long bytes() {
        if (hasMembers) {
            return lastSyncedGeneration().isEmpty() ? diskBytes : Math.min(diskBytes, markedBytes());
        }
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
            aside.forEach(all::setAll);
            return all;
        } finally {
            lock.unlock();
        }
    }
}
