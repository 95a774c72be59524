package dev.lockstep.repagent.hub;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.repagent.Protocol;
import java.nio.ByteBuffer;
import java.util.Set;

/// A filter that tracks the written clusters of [Protocol#CLUSTER_BYTES]. A cluster is marked after its write
/// completes. A thread that clears the mark before reading therefore either gets the new data or finds the mark set
/// again.
final class DirtyTrackingDisk extends FilterDevice {
    private final ClusterBitmap written;

    DirtyTrackingDisk(BlockDevice child) {
        super(child);
        written = new ClusterBitmap(Math.ceilDiv(child.size(), (long) Protocol.CLUSTER_BYTES));
    }

    /// Returns the dirty bitmap. The caller clears the clusters that it has copied.
    ClusterBitmap written() {
        return written;
    }

    private void mark(long offset, long length) {
        long end = Math.ceilDiv(offset + length, (long) Protocol.CLUSTER_BYTES);
        long _ = written.set(offset / Protocol.CLUSTER_BYTES, end);
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        int length = source.remaining();
        try {
            child.write(offset, source, flags);
        } finally {
            mark(offset, length);
        }
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        int length = source.remaining();
        try {
            return child.writeNow(offset, source);
        } finally {
            mark(offset, length);
        }
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        try {
            child.zero(offset, length, flags);
        } finally {
            mark(offset, length);
        }
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        try {
            child.discard(offset, length);
        } finally {
            mark(offset, length);
        }
    }
}
