package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Extent;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.copy.Selection;
import dev.lockstep.block.copy.Sink;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.Status;
import java.nio.ByteBuffer;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.atomic.LongAdder;
import org.jspecify.annotations.Nullable;

/// A full or partial resync: copies the local disk, or its out-of-sync ranges, to the attached peer
/// while the guest runs.
///
/// A step locks its range from the local read to the peer's reply, and a guest's write locks its range
/// until it is on both disks. Neither can therefore overwrite newer data. Holes are zeroed on the peer
/// unless it has holes there too.
final class ResyncTask {
    /// Large enough to saturate the link, and small enough to delay a guest's write by only 1 ms at 10
    /// Gbit/s.
    private static final int STEP_BYTES = 1 << 20;

    /// Each step has a buffer, so a resync takes at most 16 MiB.
    private static final int STEPS_IN_FLIGHT = 16;

    /// How much is zeroed in one request: a guest's write may wait for it.
    private static final int ZERO_BYTES = 16 << 20;

    /// How much of the peer's allocation map is requested at once.
    private static final int QUERY_BYTES = 1 << 30;

    private static final CopyOptions OPTIONS =
            new CopyOptions(STEP_BYTES, STEPS_IN_FLIGHT, 0, 1, true, false, false, true, true);

    private final PairDevice pair;
    private final boolean onlyLacking;
    private final DeviceCopy copy;
    private final LongAdder done = new LongAdder();
    private final Deque<Extent> peerExtents = new ArrayDeque<>();
    private final long begunNanos = System.nanoTime();

    /// The clusters to copy; null for the whole disk.
    private volatile @Nullable ClusterBitmap lacking;

    /// Creates a resync, which may be run once.
    ///
    /// @param onlyLacking whether to copy only the out-of-sync clusters
    ResyncTask(PairDevice pair, boolean onlyLacking) {
        this.pair = pair;
        this.onlyLacking = onlyLacking;
        Gate source = new Gate(new Selection(new Gate(new Steps()), this::part));
        copy = new DeviceCopy(source, new Zeroes(), pair.size(), OPTIONS);
    }

    /// Runs the resync. On return the peer is in sync.
    ///
    /// @throws BlockException if a local read or the peer failed, or the resync was cancelled; the peer
    ///     is then inconsistent
    void run() throws BlockException {
        lacking = pair.beginCopy(onlyLacking);
        copy.run();
        pair.copied();
    }

    /// Cancels the resync. [#run] waits for the requests in flight.
    void cancel(String reason) {
        copy.cancel(new BlockException(Kind.GONE, reason));
    }

    /// Returns the progress.
    Status.SyncProgress progress() {
        long copied = doneBytes();
        long total = totalBytes();
        double seconds = (System.nanoTime() - begunNanos) / 1e9;
        return new Status.SyncProgress(
                copied, total, copied == 0 ? 0 : Math.round(seconds * (total - copied) / copied));
    }

    /// How many bytes have been copied.
    long doneBytes() {
        return done.sum();
    }

    /// Returns the number of bytes to copy.
    long totalBytes() {
        ClusterBitmap only = lacking;
        return only == null ? pair.size() : OutOfSyncTracker.bytes(only, pair.size());
    }

    /// Selects the out-of-sync ranges, except those that are holes on both disks. The copy calls this from
    /// one thread at a time, with ascending offsets.
    ///
    /// Skipping needs no lock. A byte that the guest writes during the resync reaches both disks, and any
    /// other byte stays zero on both.
    private Selection.Part part(Extent extent) throws BlockException {
        ClusterBitmap only = lacking;
        Selection.Part part = only == null
                ? new Selection.Part(extent.length(), true)
                : Selection.marked(extent, only, OutOfSyncTracker.CLUSTER_BYTES);
        if (!part.taken() || extent.kind() == Extent.Kind.DATA) {
            return part;
        }
        Extent onPeer = peerExtent(extent.offset());
        long length = Math.min(part.length(), onPeer.end() - extent.offset());
        if (onPeer.kind() != Extent.Kind.DATA) {
            done.add(length);
        }
        return new Selection.Part(length, onPeer.kind() == Extent.Kind.DATA);
    }

    /// Returns the peer's extent that contains an offset. One query serves many scattered ranges.
    private Extent peerExtent(long offset) throws BlockException {
        while (!peerExtents.isEmpty() && peerExtents.getFirst().end() <= offset) {
            peerExtents.removeFirst();
        }
        if (peerExtents.isEmpty() || peerExtents.getFirst().offset() > offset) {
            peerExtents.clear();
            peerExtents.addAll(pair.resyncIo().peerExtents(offset, Math.min(QUERY_BYTES, pair.size() - offset)));
        }
        return peerExtents.getFirst();
    }

    /// The copy's source. Each read also writes to the peer, under one lock.
    private final class Steps extends FilterDevice {
        Steps() {
            super(pair);
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            int length = target.remaining();
            pair.throttle.enter();
            try {
                pair.resyncIo().copy(offset, target);
            } finally {
                pair.throttle.leave();
            }
            done.add(length);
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
                pair.throttle.enter();
                try {
                    if (!pair.resyncIo().copyZeroes(at, step)) {
                        copyData(at, at + step);
                    }
                } finally {
                    pair.throttle.leave();
                }
                done.add(step);
            }
        }

        private void copyData(long from, long to) throws BlockException {
            ByteBuffer buffer = CopyBuffers.take();
            try {
                for (long at = from; at < to; at += buffer.limit()) {
                    pair.resyncIo().copy(at, buffer.clear().limit((int) Math.min(CopyBuffers.BYTES, to - at)));
                }
            } finally {
                CopyBuffers.giveBack(buffer);
            }
        }
    }
}
