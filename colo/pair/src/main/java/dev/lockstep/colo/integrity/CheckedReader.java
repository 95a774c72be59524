package dev.lockstep.colo.integrity;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.filter.ResizableFilter;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.raw.RawDevice;
import dev.lockstep.colo.disk.PairNodes;
import java.nio.ByteBuffer;
import java.util.List;

/// What an export or a parent node sees of a local disk's block node, such as `secondary-disk`. That node lies below
/// the checksums, so the user reads through them instead of through its own edge. Thread-safe.
final class CheckedReader extends ResizableFilter {
    private final Gate own;
    private final PairNodes nodes;
    private final NodeChecksums checksums;

    /// @param edge the user's edge
    /// @param own the pair's edge to the same node
    CheckedReader(Gate edge, Gate own, PairNodes nodes, NodeChecksums checksums) {
        super(edge);
        this.own = own;
        this.nodes = nodes;
        this.checksums = checksums;
    }

    @Override
    public long size() {
        return Math.min(child.size(), own.size());
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        try (var _ = checksums.layout.shared(offset, target.remaining())) {
            source().read(offset, target);
        }
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) {
        return false;
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        try (var _ = checksums.layout.shared(offset, length)) {
            return source().extents(offset, length);
        }
    }

    private BlockDevice source() throws BlockException {
        if (!checksums.checksReads()) {
            return child;
        }
        if (own.equals(nodes.disk())) {
            return checksums.disk();
        }
        for (PairNodes.Part part : nodes.parts()) {
            if (part.edge().equals(own)) {
                return RawDevice.window(checksums.disk(), part.offset(), own.size());
            }
        }
        throw new BlockException(
                BlockException.Kind.IO,
                "cannot read %s: a resize has replaced the block node; remove the export or the node that uses it, and add it again"
                        .formatted(nodes.pair()));
    }
}
