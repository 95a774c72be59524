package dev.lockstep.control.node;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.filter.blkdebug.Breakpoints;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Formats;
import dev.lockstep.image.NewOverlayImage;
import dev.lockstep.io.Disk;
import org.jspecify.annotations.Nullable;

/// Adapts a node for qemu-io commands.
record NodeDisk(Graph graph, NodeCommands nodes, Node node, Gate gate) implements Disk {
    @Override
    public boolean isLayered() {
        return Formats.isLayered(NewOverlayImage.formatOf(graph, node));
    }

    @Override
    public @Nullable Breakpoints breakpoints() {
        return breakpoints(node);
    }

    private @Nullable Breakpoints breakpoints(Node at) {
        if (at.bare() instanceof Breakpoints found) {
            return found;
        }
        for (Gate edge : at.children().values()) {
            Node child = graph.target(edge);
            Breakpoints found = child == null ? null : breakpoints(child);
            if (found != null) {
                return found;
            }
        }
        return null;
    }

    @Override
    public void resize(long bytes, String preallocation) throws BlockException {
        if (!preallocation.equals("off")) {
            throw new BlockException(Kind.UNSUPPORTED, "preallocation is not supported while a disk is in use");
        }
        nodes.resize(node, bytes);
    }

    @Override
    public String information() {
        return "format name: %s%n".formatted(NewOverlayImage.formatOf(graph, node));
    }

    /// The creator of the edge disconnects it.
    @Override
    public void close() {}
}
