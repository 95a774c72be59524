package dev.lockstep.block.overlay;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.Backing;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;

/// Copies ranges from an overlay's backing device to its store. The caller has locked them exclusively.
record ClusterCopier(Backing backing, Gate store, int clusterBytes) {
    /// Copies the first clusters of a range to the store, and returns where it stopped. A hole of at least
    /// 256 KiB is stored as a hole, without being read.
    long copySome(long start, long end) throws BlockException {
        int step = Math.max(clusterBytes, CopyBuffers.BYTES);
        Extent first =
                end - start < step ? null : backing.extents(start, end - start).getFirst();
        if (first != null && first.kind() != Extent.Kind.DATA && first.length() >= step) {
            long holeEnd = first.end() & -clusterBytes;
            store.zero(start, holeEnd - start, WriteFlag.UNMAP);
            return holeEnd;
        }
        long stop = Math.min(end, start + step);
        copy(start, stop);
        return stop;
    }

    void copy(long start, long end) throws BlockException {
        ByteBuffer buffer = CopyBuffers.take();
        try {
            for (long at = start; at < end; at += CopyBuffers.BYTES) {
                backing.read(at, buffer.clear().limit((int) Math.min(CopyBuffers.BYTES, end - at)));
                store.write(at, buffer.flip(), WriteFlag.NONE);
            }
        } finally {
            CopyBuffers.giveBack(buffer);
        }
    }
}
