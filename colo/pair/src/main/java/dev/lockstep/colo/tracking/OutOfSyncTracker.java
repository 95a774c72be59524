package dev.lockstep.colo.tracking;

import static dev.lockstep.block.intent.WriteIntentFile.REGION_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.disk.IoGuard;
import dev.lockstep.colo.disk.PairNodes;
import dev.lockstep.colo.machine.Diverged;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.store.StateFile;
import dev.lockstep.nbd.MarkedBytes;
import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Semaphore;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// Tracks the ranges of a disk that may be out of sync. Thread-safe.
///
/// This class holds what both protocols share: the write-intent bitmap and the locks of the writers. The rest is a
/// [Tracking], which is a [PairTracking] until [#useMembers] converts it to a [MemberTracking].
///
/// Regions are handled in runs, so the cost follows the number of runs and not the size of the disk.
public final class OutOfSyncTracker implements MarkedBytes, AutoCloseable {
    /// The granularity of tracking and resync.
    public static final int CLUSTER_BYTES = 64 << 10;

    private static final long REGION_CLUSTERS = REGION_BYTES / CLUSTER_BYTES;

    /// The most regions that [#forEachUnused] locks at once, because a writer may wait for them: 16 GiB.
    private static final int LOCKED_REGIONS_MAX = 4096;

    /// A writer locks its range from before it marks it until it has added it.
    public final RangeLock ranges = new RangeLock();

    /// The clusters in which a write failed, so that the disks may differ.
    public final ClusterBitmap differing;

    final long diskBytes;

    /// Keeps marks from being cleared while the baseline changes.
    private final Semaphore baseline = new Semaphore(1);

    /// Null if the bitmap's file cannot be written.
    private final @Nullable PairIntentLog log;

    /// Whether [#beforeStore] has advanced the label since the bitmap was opened.
    private boolean isLabelled;

    private volatile Tracking tracking;
    private volatile BooleanSupplier beforeSweep = () -> true;

    public OutOfSyncTracker(long diskBytes, @Nullable PairIntentLog log) {
        this.diskBytes = diskBytes;
        this.log = log;
        this.differing = emptySet(diskBytes);
        this.tracking = new PairTracking(this);
    }

    /// Opens the write-intent bitmap and resumes tracking from it.
    ///
    /// @param state the state file, beside which the bitmap is kept
    /// @param label the bitmap's label according to the state file
    /// @param guard runs the marks that need I/O
    /// @throws IOException if the bitmap can be neither used nor deleted
    public static OutOfSyncTracker open(Path state, long label, PairNodes nodes, IoGuard guard) throws IOException {
        long diskBytes = nodes.disk().size();
        long[] starts =
                nodes.parts().stream().skip(1).mapToLong(PairNodes.Part::offset).toArray();
        Path file = StateFile.bitmap(state);
        return new OutOfSyncTracker(diskBytes, PairIntentLog.open(file, label, guard, diskBytes, starts));
    }

    /// Follows the rules for a volume with members from now on. Call it before the first baseline of such a volume is
    /// set: that marks every region, including those of the unmarked writes that are in flight now. One thread at a
    /// time may call it.
    public void useMembers() {
        if (tracking instanceof PairTracking pair) {
            tracking = pair.convert();
        }
    }

    public boolean isPair() {
        return tracking instanceof PairTracking;
    }

    /// Returns the tracking of the present protocol.
    public Tracking tracking() {
        return tracking;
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
            return log != null && log.rebase(lastSynced, tracking.hasUnmarkedClusters());
        } finally {
            baseline.release();
        }
    }

    /// Prepares the bitmap for the store of a record, and returns the label for it. The first and a closed record get a
    /// new label, which makes every earlier copy of the bitmap recognisable, also if this node has none.
    ///
    /// @param stored the label of the previous record
    public long beforeStore(long stored, boolean isClosed) throws BlockException {
        if (isLabelled && !isClosed) {
            return stored;
        }
        if (isClosed && log != null) {
            log.storeAgain();
        }
        long next = log == null ? stored + 1 : log.advanceLabel(stored);
        isLabelled = true;
        return next;
    }

    /// Clears the marks of regions that the peer of a pair has, at most once a minute unless `all` is set. It is called
    /// after each store of a record.
    public void compact(boolean all) throws BlockException {
        tracking.compact(all);
    }

    /// Durably clears the marks of the regions that were idle in this sweep and in the previous one. Every member has
    /// flushed the writes that were in flight after the previous sweep.
    public void sweep() throws BlockException {
        if (beforeSweep.getAsBoolean()) {
            tracking.sweep();
        }
    }

    /// Sets the task that makes the checksums durable before each sweep. If it returns false, the marks stay.
    public void precedeSweeps(BooleanSupplier task) {
        beforeSweep = task;
    }

    /// Returns the ranges that the write-intent bitmap marks, or the whole disk if the bitmap may have missed a write.
    public List<Extent> markedRanges() {
        return diverged().map(it -> ranges(it.regions())).orElse(List.of(new Side.Range(0, diskBytes))).stream()
                .filter(it -> it.length() > 0)
                .map(it -> Extent.of(it.offset(), it.length(), Extent.Kind.DATA))
                .toList();
    }

    /// Forgets all ranges, on the secondary of a pair whose primary has taken note of them.
    public void clear() {
        tracking.clear();
    }

    /// Returns the marked regions that end in a range of bytes.
    BitSet marked(long from, long to) {
        long end = to == diskBytes ? Math.ceilDiv(to, REGION_BYTES) : to / REGION_BYTES;
        return log == null ? new BitSet() : log.marked(from / REGION_BYTES, end);
    }

    /// Returns the size of the regions that the write-intent bitmap marks.
    public long markedBytes() {
        return log == null ? 0 : log.markedRegions() * REGION_BYTES;
    }

    /// Returns the marked regions that have not been written since the previous call.
    BitSet idleRegions() {
        return log == null ? new BitSet() : log.idleRegions(0, Math.ceilDiv(diskBytes, REGION_BYTES));
    }

    /// Runs a task that clears marks while the baseline stays, and stores the result. Does nothing without a bitmap.
    void clearMarks(Consumer<PairIntentLog> task) throws BlockException {
        if (log == null) {
            return;
        }
        baseline.acquireUninterruptibly();
        try {
            task.accept(log);
        } finally {
            baseline.release();
        }
        log.flush();
    }

    /// Receives the regions from `from` to before `to`.
    public interface Run {
        void accept(int from, int to);
    }

    /// Handles the regions from `from` to before `to`, or returns false to receive each half of them.
    interface DivisibleRun {
        boolean handle(int from, int to);
    }

    /// Passes on each run of set bits.
    public static void forEachRun(BitSet regions, Run run) {
        for (int from = regions.nextSetBit(0), to; from >= 0; from = regions.nextSetBit(to)) {
            to = regions.nextClearBit(from);
            run.accept(from, to);
        }
    }

    /// Passes on those of the regions that are not being written. No write to a run begins while it is handled.
    void forEachUnused(BitSet regions, DivisibleRun run) {
        forEachRun(regions, (from, to) -> divide(from, to, run));
    }

    private void divide(int from, int to, DivisibleRun run) {
        if (to - from <= LOCKED_REGIONS_MAX) {
            try (var unused = ranges.tryShared((long) from * REGION_BYTES, (long) (to - from) * REGION_BYTES)) {
                if ((unused != null && run.handle(from, to)) || to - from == 1) {
                    return;
                }
            }
        }
        int middle = (from + to) >>> 1;
        divide(from, middle, run);
        divide(middle, to, run);
    }

    /// Returns the parts of the disk that some regions cover.
    List<Side.Range> ranges(BitSet regions) {
        List<Side.Range> covered = new ArrayList<>();
        forEachRun(regions, (from, to) -> {
            long offset = (long) from * REGION_BYTES;
            if (offset < diskBytes) {
                covered.add(new Side.Range(offset, Math.min(diskBytes, (long) to * REGION_BYTES) - offset));
            }
        });
        return covered;
    }

    /// Whether a set has no cluster of the regions from `from` to before `to`.
    static boolean noneIn(ClusterBitmap set, int from, int to) {
        return set.noneSet(from * REGION_CLUSTERS, Math.min(set.size(), to * REGION_CLUSTERS));
    }

    /// Whether a set has every cluster of the regions from `from` to before `to`.
    static boolean allIn(ClusterBitmap set, int from, int to) {
        return set.allSet(from * REGION_CLUSTERS, Math.min(set.size(), to * REGION_CLUSTERS));
    }

    /// Returns the regions that this node may have written as the primary of a pair without replicating them, or in
    /// which it may differ from another member.
    public Optional<Diverged> diverged() {
        return log == null ? Optional.empty() : log.diverged();
    }

    /// Adds the diverged regions from the reply of a pair's former primary, so that the resync overwrites them.
    public void addDiverged(Message.Reply reply) throws BlockException {
        if (reply instanceof Message.Known known && known.diverged().isPresent()) {
            tracking.addDiverged(known.diverged().get().regions());
        }
    }

    /// Adds a range that is changed by something other than a write of the guest.
    public void change(long offset, long length) throws BlockException {
        // A region that is added first keeps its mark, or is marked again.
        tracking.addUnlocked(offset, length);
        begin(offset, length);
    }

    /// Marks a range in the write-intent bitmap, or returns false if that needs I/O.
    public boolean beginNow(long offset, long length) {
        return log == null || log.markNow(offset, length);
    }

    /// Durably marks a range in the write-intent bitmap.
    public void begin(long offset, long length) throws BlockException {
        if (log != null) {
            log.mark(offset, length);
        }
    }

    /// Adds a range that the disks have finished writing. The caller has locked it in [#ranges].
    public void add(long offset, long length) {
        tracking.add(offset, length);
    }

    /// Returns the number of bytes that may be out of sync.
    public long bytes() {
        return tracking.bytes();
    }

    @Override
    public long nextMarked(long offset) {
        return tracking.nextMarked(offset);
    }

    @Override
    public long nextUnmarked(long offset) {
        return tracking.nextUnmarked(offset);
    }

    @Override
    public void close() throws IOException {
        if (log != null) {
            log.close();
        }
    }

    /// Returns an empty set of clusters for a disk.
    public static ClusterBitmap emptySet(long diskBytes) {
        return new ClusterBitmap((diskBytes + CLUSTER_BYTES - 1) / CLUSTER_BYTES);
    }

    /// Adds every cluster that the range of bytes touches.
    public static void add(ClusterBitmap set, long offset, long length) {
        set.set(offset / CLUSTER_BYTES, (offset + length - 1) / CLUSTER_BYTES + 1);
    }

    /// Returns the size of a set's clusters, at most the size of the disk.
    public static long bytes(ClusterBitmap set, long diskBytes) {
        return Math.min(diskBytes, set.count() * CLUSTER_BYTES);
    }
}
