package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Extent;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.primary.PairListener.Failure;
import dev.lockstep.colo.primary.PairListener.Operation;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;

/// Copies and compares ranges of the local disk and one peer's. The guest's writes to a range wait meanwhile.
final class ResyncIo {
    /// How many clusters [#copyBack] compares at a time: 1 MiB.
    private static final int COPY_BACK_CLUSTERS = 16;

    private final Gate local;
    private final OutOfSyncTracker outOfSync;
    private final RangeLock ranges;
    private final AttachedPeer replica;
    private final PairListener listener;

    ResyncIo(Gate local, OutOfSyncTracker outOfSync, AttachedPeer replica, PairListener listener) {
        this.local = local;
        this.outOfSync = outOfSync;
        this.ranges = outOfSync.ranges;
        this.replica = replica;
        this.listener = listener;
    }

    /// Begins a resync, and returns the clusters that it must copy.
    ClusterBitmap begin() {
        // Wait for the writes that began before the peer was attached. Later ones reach both disks.
        ranges.shared(0, local.size()).close();
        ClusterBitmap uncopied = outOfSync.beginResync();
        replica.hasRecentWrites = true;
        return uncopied;
    }

    /// See [PairDevice#reconcile].
    void reconcile() throws BlockException {
        // Wait for inline writes that timed out: they finish in the background, outside the guest's
        // gate.
        ranges.shared(0, local.size()).close();
        ClusterBitmap differing = outOfSync.differing;
        ByteBuffer buffer = CopyBuffers.allocate(OutOfSyncTracker.CLUSTER_BYTES);
        for (long cluster = differing.nextSet(0);
                cluster < differing.size();
                cluster = differing.nextSet(cluster + 1)) {
            long offset = cluster * OutOfSyncTracker.CLUSTER_BYTES;
            int length = (int) Math.min(OutOfSyncTracker.CLUSTER_BYTES, local.size() - offset);
            try (var _ = ranges.shared(offset, length)) {
                copyHeld(offset, buffer.clear().limit(length));
                outOfSync.add(offset, length);
                differing.clear(cluster);
            }
        }
    }

    /// Copies as many bytes as remain in the buffer from the local disk to the peer.
    void copy(long offset, ByteBuffer buffer) throws BlockException {
        try (var _ = ranges.shared(offset, buffer.remaining())) {
            copyHeld(offset, buffer);
        }
    }

    /// Copies the out-of-sync clusters that differ from the peer to the local disk. The guest is held, and the clusters
    /// stay out of sync.
    void copyBack() throws BlockException {
        ClusterBitmap marked = outOfSync.all();
        ByteBuffer ours = CopyBuffers.allocate(COPY_BACK_CLUSTERS * OutOfSyncTracker.CLUSTER_BYTES);
        ByteBuffer theirs = CopyBuffers.allocate(ours.capacity());
        long first = marked.nextSet(0);
        while (first < marked.size()) {
            long end = Math.min(marked.nextClear(first), first + COPY_BACK_CLUSTERS);
            long offset = first * OutOfSyncTracker.CLUSTER_BYTES;
            int length = (int) (Math.min(local.size(), end * OutOfSyncTracker.CLUSTER_BYTES) - offset);
            if (!areBothZeroes(offset, length)) {
                local.read(offset, ours.clear().limit(length));
                replica.gate.read(offset, theirs.clear().limit(length));
                if (!ours.flip().equals(theirs.flip())) {
                    local.write(offset, theirs, WriteFlag.NONE);
                }
            }
            first = marked.nextSet(end);
        }
    }

    /// Zeroes a range on the peer if the local disk holds nothing but zeroes there.
    ///
    /// @return false if it holds data; nothing was done
    boolean copyZeroes(long offset, long length) throws BlockException {
        if (!readsAsZeroes(local, offset, length)) {
            return false;
        }
        try (var _ = ranges.shared(offset, length)) {
            if (!readsAsZeroes(local, offset, length)) {
                return false;
            }
            onPeer(offset, length, peer -> {
                // Zeroing a hole would only use the peer's buffers.
                if (!readsAsZeroes(peer, offset, length)) {
                    peer.zero(offset, length, WriteFlag.UNMAP);
                }
            });
            return true;
        }
    }

    /// Returns the peer's extents from the start of a range.
    List<Extent> peerExtents(long offset, long length) throws BlockException {
        List<Extent> extents = new ArrayList<>();
        onPeer(offset, length, peer -> extents.addAll(peer.extents(offset, length)));
        return extents;
    }

    /// Whether neither disk has data in a range.
    boolean areBothZeroes(long offset, long length) throws BlockException {
        try (var _ = ranges.shared(offset, length)) {
            return readsAsZeroes(local, offset, length) && readsAsZeroes(replica.gate, offset, length);
        }
    }

    /// Compares a range that is as long as each buffer. A read error of the peer does not detach it.
    ///
    /// @param repair whether to copy the range to the peer if it differs
    boolean areEqual(long offset, ByteBuffer ours, ByteBuffer theirs, boolean repair) throws BlockException {
        int length = ours.remaining();
        try (var _ = ranges.shared(offset, length)) {
            local.read(offset, ours.duplicate());
            replica.gate.read(offset, theirs.duplicate());
            boolean equal = ours.equals(theirs);
            if (!equal && repair) {
                outOfSync.begin(offset, length);
                try {
                    onPeer(offset, length, peer -> peer.write(offset, ours, WriteFlag.NONE));
                } finally {
                    // A flush that begins before the write ends does not cover it.
                    outOfSync.add(offset, length);
                }
            }
            return equal;
        }
    }

    private void copyHeld(long offset, ByteBuffer buffer) throws BlockException {
        ByteBuffer bytes = buffer.slice();
        int length = bytes.remaining();
        local.read(offset, buffer);
        if (Zeroes.fill(bytes)) {
            onPeer(offset, length, peer -> peer.zero(offset, length, WriteFlag.UNMAP));
        } else {
            onPeer(offset, length, peer -> peer.write(offset, bytes, WriteFlag.NONE));
        }
    }

    private static boolean readsAsZeroes(Gate disk, long offset, long length) throws BlockException {
        long end = offset + length;
        for (long at = offset; at < end; ) {
            for (Extent extent : disk.extents(at, end - at)) {
                if (extent.kind() == Extent.Kind.DATA) {
                    return false;
                }
                at = extent.end();
            }
        }
        return true;
    }

    /// A request on the peer alone.
    private interface PeerRequest {
        void run(Gate peer) throws BlockException;
    }

    private void onPeer(long offset, long length, PeerRequest request) throws BlockException {
        try {
            request.run(replica.gate);
        } catch (BlockException e) {
            replica.lose(new Failure(Operation.WRITE, offset, length, e), listener);
            throw e;
        }
    }
}
