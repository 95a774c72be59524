package dev.lockstep.colo.resync;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Extent;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.copy.ExtentCursor;
import dev.lockstep.block.copy.Selection;
import dev.lockstep.block.copy.Sink;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.filter.throttle.ThrottleGroup;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.integrity.DisputedHoles;
import dev.lockstep.colo.replication.PairDevice;
import dev.lockstep.colo.replication.RequestSplitter;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.colo.tracking.OutOfSyncTracker;
import dev.lockstep.runtime.Loop;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.BitSet;
import java.util.Optional;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.LongAdder;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Copies the out-of-sync ranges to one peer while the guest runs. In a full resync they are the whole disk.
///
/// A step locks its range from the local read to the peer's reply, and a guest's write locks its range
/// until it is on both disks. Neither can therefore overwrite newer data. Holes are zeroed on the peer
/// unless it has holes there too.
///
/// If the peer's `BlockChecksums` are open, only the blocks that differ are sent. Nothing is compared where the peer
/// has holes.
///
/// The copy ascends, and every second both disks are flushed. In a pair, what it has passed is then cleared in the
/// tracker and in the write-intent bitmap, so that an interrupted resync resumes there.
public final class ResyncTask {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    /// Large enough to saturate the link, and small enough to delay a guest's write by only 1 ms at 10
    /// Gbit/s.
    private static final int STEP_BYTES = 1 << 20;

    private static final Duration SAVE_INTERVAL = Duration.ofSeconds(1);

    /// How much is zeroed in one request: a guest's write may wait for it.
    private static final int ZERO_BYTES = 16 << 20;

    private static final CopyOptions OPTIONS =
            new CopyOptions(STEP_BYTES, ResyncThrottle.STEPS_MAX, 0, 1, true, false, false, true, true);

    private final PairDevice pair;
    private final AttachedPeer replica;
    private final Optional<BitSet> peerRegions;
    private final ResyncIo io;
    private final ResyncThrottle throttle = new ResyncThrottle();
    private final DeviceCopy copy;
    private final LongAdder done = new LongAdder();
    private final ExtentCursor peerExtents;
    private final DisputedHoles disputedHoles;

    /// The clusters ahead of the steps in which the peer has data to compare.
    private final ClusterBitmap onPeer;

    /// When the present rate limit began. The time left is estimated from the progress since.
    private volatile Sample rateBegan = new Sample(System.nanoTime(), 0);

    private record Sample(long nanos, long doneBytes) {}

    /// The clusters to copy, from which [#save] removes those that the peer has.
    private volatile ClusterBitmap uncopied = new ClusterBitmap(0);

    /// The number of bytes to copy; negative until the resync has begun.
    private volatile long totalBytes = -1;

    /// A limit that it shares with the resyncs of other volumes; null for none.
    private volatile ThrottleGroup.@Nullable Member sharedLimit;

    /// A step that compares is charged afterwards, for what it has sent. This bounds the steps that are not yet
    /// charged.
    private final Semaphore uncharged = new Semaphore(ResyncThrottle.STEPS_MIN, true);

    /// The offset up to which the progress is saved.
    private long savedBytes;

    /// Creates a resync, which may be run once.
    ///
    /// @param peerRegions the marks of a member's write-intent bitmap; empty if it has none. A pair ignores them
    public ResyncTask(PairDevice pair, AttachedPeer replica, Optional<BitSet> peerRegions) {
        this.peerRegions = peerRegions;
        onPeer = OutOfSyncTracker.emptySet(pair.size());
        this.pair = pair;
        this.replica = replica;
        io = new ResyncIo(pair, replica);
        peerExtents = new ExtentCursor(io::peerExtents, pair.size());
        disputedHoles = new DisputedHoles(pair.localCopy);
        replica.onGuestRequest = throttle::noteGuestRequest;
        Gate source = new Gate(new Selection(new Gate(new Steps()), this::part));
        copy = new DeviceCopy(source, new Zeroes(), pair.size(), OPTIONS);
    }

    /// Determines what to copy, unless that has been done, and returns whether there is anything.
    public boolean prepare() throws BlockException {
        if (totalBytes < 0) {
            // Writes that begin after the peer was attached reach both disks.
            pair.awaitWritesInFlight();
            uncopied = pair.outOfSync().tracking().beginResync(peerRegions);
            replica.hasRecentWrites = true;
            totalBytes = OutOfSyncTracker.bytes(uncopied, pair.size());
        }
        return totalBytes > 0;
    }

    /// Runs the resync. On return the peer is in sync.
    ///
    /// @throws BlockException if the local disk or the peer failed, or the resync was cancelled; the peer
    ///     is then inconsistent
    public void run() throws BlockException {
        boolean _ = prepare();
        if (replica.lackedSpace) {
            releaseHoles(uncopied);
        }
        io.copyFirstBadBlock(uncopied);
        Loop saving = Loop.startAfter(SAVE_INTERVAL, "colo-copy-save", LOG, () -> {
            saveOrStop();
            return SAVE_INTERVAL;
        });
        try {
            copy.run();
        } finally {
            saving.stop();
        }
        saving.awaitStopped();
        save(pair.size());
    }

    private void saveOrStop() {
        try {
            save(copy.doneBytes() / OutOfSyncTracker.CLUSTER_BYTES * OutOfSyncTracker.CLUSTER_BYTES);
        } catch (BlockException e) {
            stop(e);
        }
    }

    /// Records that the copy is complete up to an offset, once that is durable on both disks.
    private void save(long offset) throws BlockException {
        if (offset > savedBytes) {
            pair.flushWith(replica);
            uncopied.clear(0, Math.ceilDiv(offset, OutOfSyncTracker.CLUSTER_BYTES));
            pair.outOfSync().tracking().resynced(savedBytes, offset);
            savedBytes = offset;
        }
    }

    /// Limits the rate at which data is copied.
    ///
    /// @param bytesPerSecond 0 for no limit
    public void limitRate(long bytesPerSecond) {
        rateBegan = new Sample(System.nanoTime(), doneBytes());
        throttle.limitRate(bytesPerSecond);
    }

    /// Shares a limit with other resyncs, except while the guest's writes wait for this one. Precedes [#run].
    public void joinLimit(ThrottleGroup group) {
        sharedLimit = group.join();
    }

    /// Cancels the resync. [#run] waits for the requests in flight.
    public void cancel(String reason) {
        stop(new BlockException(Kind.GONE, reason));
    }

    private void stop(BlockException cause) {
        copy.cancel(cause);
        throttle.abort(cause);
        Optional.ofNullable(sharedLimit).ifPresent(it -> it.release(1));
    }

    /// Returns the progress.
    public Status.SyncProgress progress() {
        Sample since = rateBegan;
        long copied = doneBytes();
        long recent = copied - since.doneBytes();
        long total = totalBytes();
        double seconds = (System.nanoTime() - since.nanos()) / 1e9;
        return new Status.SyncProgress(
                copied, total, recent == 0 ? 0 : Math.round(seconds * (total - copied) / recent));
    }

    /// How many bytes have been copied.
    public long doneBytes() {
        return done.sum();
    }

    /// Returns the number of bytes to copy.
    long totalBytes() {
        long total = totalBytes;
        return total < 0 ? pair.outOfSync().bytes() : total;
    }

    /// Selects the out-of-sync ranges, except undisputed holes of both disks. The copy calls this from
    /// one thread at a time, with ascending offsets.
    ///
    /// Skipping needs no lock. A byte that the guest writes during the resync reaches both disks, and any
    /// other byte stays zero on both.
    private Selection.Part part(Extent extent) throws BlockException {
        Selection.Part part = Selection.marked(extent, uncopied, OutOfSyncTracker.CLUSTER_BYTES);
        if (!part.taken()) {
            return part;
        }
        if (extent.kind() == Extent.Kind.DATA) {
            if (replica.checksums() != null) {
                findPeerData(extent.offset(), extent.offset() + part.length());
            }
            return part;
        }
        Extent theirs = peerExtents.at(extent.offset());
        long length = Math.min(part.length(), theirs.end() - extent.offset());
        Selection.Part hole = theirs.kind() == Extent.Kind.DATA
                ? new Selection.Part(length, true)
                : disputedHoles.firstPart(extent.offset(), length);
        if (!hole.taken()) {
            done.add(hole.length());
        }
        return hole;
    }

    private void findPeerData(long from, long to) throws BlockException {
        for (long at = from; at < to; ) {
            Extent theirs = peerExtents.at(at);
            long end = Math.min(to, theirs.end());
            if (theirs.kind() == Extent.Kind.DATA) {
                OutOfSyncTracker.add(onPeer, at, end - at);
            }
            at = end;
        }
    }

    private boolean compares(long offset, int length) {
        long end = Math.ceilDiv(offset + length, OutOfSyncTracker.CLUSTER_BYTES);
        return !onPeer.noneSet(offset / OutOfSyncTracker.CLUSTER_BYTES, end);
    }

    /// Returns how many bytes it has sent.
    private long copy(long offset, ByteBuffer buffer) throws BlockException {
        return io.copy(offset, buffer, compares(offset, buffer.remaining()));
    }

    /// The copy's source. Each read also writes to the peer, under one lock.
    private final class Steps extends FilterDevice {
        Steps() {
            super(pair);
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            int length = target.remaining();
            ThrottleGroup.Member shared = sharedLimit;
            if (shared == null || !shared.hasLimit(false) || pair.holdsWrites()) {
                long _ = step(offset, target);
            } else if (compares(offset, length)) {
                uncharged.acquireUninterruptibly();
                try {
                    long sent = step(offset, target);
                    if (sent > 0 && !pair.holdsWrites()) {
                        shared.await(false, sent);
                    }
                } finally {
                    uncharged.release();
                }
            } else {
                shared.await(false, length);
                long _ = step(offset, target);
            }
            done.add(length);
        }

        private long step(long offset, ByteBuffer target) throws BlockException {
            long began = throttle.enter(target.remaining());
            try {
                return copy(offset, target);
            } finally {
                throttle.leave(began);
            }
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) {
            return false;
        }
    }

    /// The copy's sink. It handles only holes, and copies data if the guest has written there
    /// meanwhile.
    private final class Zeroes implements Sink {
        @Override
        public void write(long offset, ByteBuffer bytes) {
            bytes.position(bytes.limit());
        }

        @Override
        public void zero(long offset, long length) throws BlockException {
            for (long at = offset; at < offset + length; at += ZERO_BYTES) {
                long step = Math.min(ZERO_BYTES, offset + length - at);
                long began = throttle.enter(0);
                try {
                    if (!io.copyZeroes(at, step)) {
                        copyData(at, at + step);
                    }
                } finally {
                    throttle.leave(began);
                }
                done.add(step);
            }
        }

        private void copyData(long from, long to) throws BlockException {
            ByteBuffer buffer = CopyBuffers.take();
            try {
                for (long at = from; at < to; at += buffer.limit()) {
                    long _ = copy(at, buffer.clear().limit((int) Math.min(CopyBuffers.BYTES, to - at)));
                }
            } finally {
                CopyBuffers.giveBack(buffer);
            }
        }
    }

    /// Releases the out-of-sync clusters of a full peer that are holes on the primary. The ascending copy of a resync
    /// might need that space before it reaches them.
    private void releaseHoles(ClusterBitmap clusters) throws BlockException {
        ExtentCursor peerExtents = new ExtentCursor(io::peerExtents, pair.size());
        for (long first = clusters.nextSet(0), last; first < clusters.size(); first = clusters.nextSet(last)) {
            last = clusters.nextClear(first);
            long end = Math.min(pair.size(), last * OutOfSyncTracker.CLUSTER_BYTES);
            for (long at = first * OutOfSyncTracker.CLUSTER_BYTES; at < end; ) {
                Extent theirs = peerExtents.at(at);
                long length = Math.min(end, theirs.end()) - at;
                if (theirs.kind() == Extent.Kind.DATA) {
                    releaseHoles(Extent.of(at, length, Extent.Kind.DATA));
                }
                at += length;
            }
        }
    }

    private void releaseHoles(Extent range) throws BlockException {
        for (long at = range.offset(); at < range.end(); ) {
            for (Extent ours : pair.extents(at, Math.min(RequestSplitter.STEP_BYTES, range.end() - at))) {
                boolean _ = ours.kind() != Extent.Kind.DATA && io.copyZeroes(ours.offset(), ours.length());
                at = ours.end();
            }
        }
    }
}
