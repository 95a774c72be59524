package dev.lockstep.repagent.hub.failover;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.copy.ExtentCursor;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.hub.storage.BadBlockFilter;
import java.io.IOException;
import java.nio.ByteBuffer;
import org.jspecify.annotations.Nullable;

/// A filter that tracks the written clusters of [Protocol#CLUSTER_BYTES]. A cluster is marked after its write
/// completes. A thread that clears the mark before reading therefore either gets the new data or finds the mark set
/// again.
final class DirtyTrackingDisk extends BadBlockFilter {
    private static final int PIECE_BYTES = 1 << 20;
    private static final int RUN_CLUSTERS = 512;

    private final ClusterBitmap written;
    private final ClusterBitmap uncommitted;

    DirtyTrackingDisk(BlockDevice child) {
        super(child);
        written = new ClusterBitmap(Math.ceilDiv(child.size(), (long) Protocol.CLUSTER_BYTES));
        uncommitted = new ClusterBitmap(written.size());
    }

    /// Returns the dirty bitmap. The caller clears the clusters that it has copied.
    ClusterBitmap written() {
        return written;
    }

    /// Returns a second dirty bitmap, of the clusters in which the replica may differ from this disk.
    ClusterBitmap uncommitted() {
        return uncommitted;
    }

    /// Records that the replica may differ between two offsets.
    void markUncommitted(long from, long to) {
        long _ = uncommitted.set(from / Protocol.CLUSTER_BYTES, Math.ceilDiv(to, (long) Protocol.CLUSTER_BYTES));
    }

    /// Receives the contents of a range.
    interface Sink {
        /// Takes ownership of the data, which is empty for zeroes.
        void accept(long offset, int length, ByteBuffer data) throws IOException;
    }

    /// Reads clusters in pieces that fit into a message, without reading holes.
    void copy(long first, long after, Sink sink) throws IOException {
        Gate disk = new Gate(this);
        long end = Math.min(size(), after * Protocol.CLUSTER_BYTES);
        ExtentCursor extents = new ExtentCursor(disk::extents, end);
        for (long at = first * Protocol.CLUSTER_BYTES; at < end; ) {
            int length = (int) Math.min(Protocol.DATA_BYTES_MAX, extents.zeroBytes(at)) & -Protocol.CLUSTER_BYTES;
            ByteBuffer data = Message.NOTHING;
            if (length == 0) {
                length = (int) Math.min(PIECE_BYTES, end - at);
                data = ByteBuffer.allocate(length);
                disk.read(at, data.duplicate());
            }
            sink.accept(at, length, Zeroes.fill(data) ? Message.NOTHING : data);
            at += length;
        }
    }

    /// Clears and copies the clusters of one of the two bitmaps, in one pass. A failure keeps the uncopied marks.
    void copyMarked(ClusterBitmap marks, Sink sink) throws IOException {
        for (long at = marks.nextSet(0); at < marks.size(); ) {
            long end = at + 1;
            while (end < Math.min(marks.size(), at + RUN_CLUSTERS) && marks.get(end)) {
                end++;
            }
            long _ = marks.clear(at, end);
            try {
                copy(at, end, sink);
            } catch (IOException | RuntimeException e) {
                long _ = marks.set(at, end);
                throw e;
            }
            at = marks.nextSet(end);
        }
    }

    @Override
    protected void finish(long offset, long length, @Nullable BlockException failure) {
        super.finish(offset, length, failure);
        long end = Math.ceilDiv(offset + length, (long) Protocol.CLUSTER_BYTES);
        long _ = written.set(offset / Protocol.CLUSTER_BYTES, end);
        markUncommitted(offset, offset + length);
    }
}
