package dev.lockstep.control.export;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.control.command.Drain;
import dev.lockstep.control.node.NodeCommands;
import dev.lockstep.export.fuse.DiskSpace;
import dev.lockstep.qmp.QmpException;
import java.util.Objects;

/// The size and the allocation of the node behind a FUSE export.
///
/// @param edge the graph edge of the export
record NodeSpace(Graph graph, NodeCommands nodes, Gate edge) implements DiskSpace {
    /// The most that is allocated while the node's other users wait.
    private static final long DRAINED_BYTES_MAX = 256 << 20;

    private Node node() {
        return Objects.requireNonNull(graph.target(edge));
    }

    @Override
    public void resize(long bytes) throws BlockException {
        try {
            nodes.resizeUnlessBusy(node(), bytes);
        } catch (QmpException e) {
            throw new BlockException(Kind.DENIED, e.description(), e);
        }
    }

    /// Drains the node, because zeroing a hole would otherwise erase a concurrent write to it.
    @Override
    public void allocate(long offset, long length) throws BlockException {
        long end = offset + length;
        for (long at = offset; at < end; ) {
            Node node = node();
            try (Change change = graph.change(Drain.TIMEOUT, node)) {
                Gate disk = change.gate(node);
                for (Extent extent : disk.extents(at, Math.min(end - at, DRAINED_BYTES_MAX))) {
                    if (extent.kind() == Extent.Kind.HOLE) {
                        disk.zero(extent.offset(), extent.length(), WriteFlag.NONE);
                    }
                    at = extent.end();
                }
                change.commit();
            }
        }
    }

    @Override
    public long allocatedBytes() {
        return nodes.report().allocatedBytes(node());
    }
}
