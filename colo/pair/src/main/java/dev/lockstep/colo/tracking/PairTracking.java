package dev.lockstep.colo.tracking;

import static dev.lockstep.colo.tracking.OutOfSyncTracker.CLUSTER_BYTES;
import static dev.lockstep.colo.tracking.OutOfSyncTracker.emptySet;
import static dev.lockstep.colo.tracking.OutOfSyncTracker.noneIn;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Mode;
import java.time.Duration;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Consumer;

/// The tracking of a pair: the clusters written since the last flush that succeeded on both nodes, and those that a
/// resync has yet to copy. Thread-safe.
///
/// A write is added when both disks have finished it, before it is acknowledged. A flush sets the
/// current set aside and starts an empty one. If it succeeds on both nodes the old set is discarded;
/// otherwise it is merged back. A resync keeps its clusters in a set that no flush discards.
///
/// The write-intent bitmap is a coarser, durable superset, from which tracking resumes after a crash.
final class PairTracking implements Tracking {
    private static final Rules RULES = new Rules(false, true);

    /// The minimum interval for clearing marks after a store, so that an occasionally written region costs at most
    /// one sync in it.
    private static final long CLEAR_INTERVAL_NANOS = TimeUnit.MINUTES.toNanos(1);

    private final OutOfSyncTracker core;
    private final long diskBytes;

    /// Guards: `aside`, `uncopied`, every change of `current`, and the clearing of a mark.
    private final ReentrantLock lock = new ReentrantLock();

    /// The sets of the flushes in progress, and [#uncopied].
    private final List<ClusterBitmap> aside = new ArrayList<>();

    /// The clusters that the peer gets only from a resync.
    private ClusterBitmap uncopied;

    private volatile ClusterBitmap current;
    private volatile boolean peerHoldsRest;

    /// Whether [#invalidate] has been called since the peer was last in sync.
    private volatile boolean invalidated;

    /// Whether the pair has been converted. Later writes are not added here, so no mark may be cleared.
    private volatile boolean converted;

    private long clearedNanos = System.nanoTime();

    /// Resumes tracking from the marks of the write-intent bitmap, if that has a baseline.
    PairTracking(OutOfSyncTracker core) {
        this.core = core;
        diskBytes = core.diskBytes;
        current = emptySet(diskBytes);
        uncopied = emptySet(diskBytes);
        aside.add(uncopied);
        core.diverged()
                .ifPresent(marks -> core.ranges(marks.regions())
                        .forEach(range -> OutOfSyncTracker.add(current, range.offset(), range.length())));
    }

    /// Ends this tracking, and returns that of the volume with members which the pair becomes.
    MemberTracking convert() {
        converted = true;
        return new MemberTracking(core);
    }

    @Override
    public Rules rules() {
        return RULES;
    }

    /// Checksums are compared if no bitmap applied.
    @Override
    public boolean needsChecksums() {
        return invalidated;
    }

    @Override
    public boolean hasUnmarkedClusters() {
        lock.lock();
        try {
            return uncopied.count() == uncopied.size();
        } finally {
            lock.unlock();
        }
    }

    @Override
    public void compact(boolean all) throws BlockException {
        if (all || System.nanoTime() - clearedNanos > CLEAR_INTERVAL_NANOS) {
            clearMarks(all ? core.marked(0, diskBytes) : core.idleRegions());
            clearedNanos = System.nanoTime();
        }
    }

    @Override
    public Duration clearPause(Duration clearInterval) {
        return clearInterval;
    }

    /// Flushes both disks first if the guest has not. The modes other than `sync` clear marks at checkpoints,
    /// because `--keep-diverged` must find the writes that a failover to the checkpoint drops.
    @Override
    public void clearIdleMarks(Flusher primary, Mode mode, Consumer<Event> post) throws BlockException {
        if (mode != Mode.SYNC) {
            return;
        }
        BitSet idle = core.idleRegions();
        for (AttachedPeer peer : primary.peersInSync()) {
            if (hasUnflushed(idle)) {
                primary.flushWith(peer);
            }
        }
        clearMarks(idle);
    }

    /// Whether one of the regions has a write that no flush has covered yet.
    private boolean hasUnflushed(BitSet regions) {
        return core.ranges(regions).stream()
                .anyMatch(range -> !current.noneSet(
                        range.offset() / CLUSTER_BYTES, Math.ceilDiv(range.offset() + range.length(), CLUSTER_BYTES)));
    }

    @Override
    public void resynced(long from, long to) throws BlockException {
        clearMarks(core.marked(from, to));
    }

    /// Durably clears the marks of those of the regions that are in sync.
    private void clearMarks(BitSet regions) throws BlockException {
        core.clearMarks(marks -> core.forEachUnused(regions, (from, to) -> clearIfInSync(marks, from, to)));
    }

    /// Returns false if only a part of the regions may be in sync.
    private boolean clearIfInSync(PairIntentLog marks, int from, int to) {
        lock.lock();
        try {
            if (converted || OutOfSyncTracker.allIn(current, from, to) || OutOfSyncTracker.allIn(uncopied, from, to)) {
                return true;
            }
            boolean inSync = noneIn(current, from, to)
                    && noneIn(core.differing, from, to)
                    && aside.stream().allMatch(set -> noneIn(set, from, to));
            if (inSync) {
                marks.clear(from, to);
            }
            return inSync;
        } finally {
            lock.unlock();
        }
    }

    @Override
    public void clear() {
        replaceUncopied(emptySet(diskBytes));
        beginFlush().end(true);
    }

    @Override
    public void invalidate() {
        ClusterBitmap all = emptySet(diskBytes);
        all.set(0, all.size());
        replaceUncopied(all);
        invalidated = true;
    }

    /// The clusters stay out of sync until the resync clears them in the returned set.
    @Override
    public ClusterBitmap beginResync(Optional<BitSet> peerRegions) {
        lock.lock();
        try {
            replaceUncopied(all());
            peerHoldsRest = true;
            return uncopied;
        } finally {
            lock.unlock();
        }
    }

    @Override
    public void peerInSync() {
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

    @Override
    public void addDiverged(BitSet regions) throws BlockException {
        for (Side.Range range : core.ranges(regions)) {
            core.change(range.offset(), range.length());
        }
    }

    @Override
    public void addUnlocked(long offset, long length) {
        lock.lock();
        try {
            add(offset, length);
        } finally {
            lock.unlock();
        }
    }

    /// If a flush replaces the current set meanwhile, the range is added to the new one too.
    @Override
    public void add(long offset, long length) {
        ClusterBitmap set;
        do {
            set = current;
            OutOfSyncTracker.add(set, offset, length);
        } while (set != current);
    }

    @Override
    public Flush beginFlush() {
        lock.lock();
        try {
            ClusterBitmap before = current;
            current = emptySet(diskBytes);
            aside.add(before);
            return durable -> endFlush(before, durable);
        } finally {
            lock.unlock();
        }
    }

    private void endFlush(ClusterBitmap before, boolean durable) {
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

    @Override
    public long nextMarked(long offset) {
        if (!peerHoldsRest) {
            return offset;
        }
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

    @Override
    public long bytes() {
        return OutOfSyncTracker.bytes(all(), diskBytes);
    }

    @Override
    public ClusterBitmap all() {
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
