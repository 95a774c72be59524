package dev.lockstep.repagent.hub;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.filter.TrackingFilter;
import dev.lockstep.repagent.Protocol;
import org.jspecify.annotations.Nullable;

/// A filter that tracks the written clusters of [Protocol#CLUSTER_BYTES]. A cluster is marked after its write
/// completes. A thread that clears the mark before reading therefore either gets the new data or finds the mark set
/// again.
final class DirtyTrackingDisk extends TrackingFilter {
    private final ClusterBitmap written;

    DirtyTrackingDisk(BlockDevice child) {
        super(child);
        written = new ClusterBitmap(Math.ceilDiv(child.size(), (long) Protocol.CLUSTER_BYTES));
    }

    /// Returns the dirty bitmap. The caller clears the clusters that it has copied.
    ClusterBitmap written() {
        return written;
    }

    @Override
    protected void finish(long offset, long length, @Nullable BlockException failure) {
        long end = Math.ceilDiv(offset + length, (long) Protocol.CLUSTER_BYTES);
        long _ = written.set(offset / Protocol.CLUSTER_BYTES, end);
    }
}
