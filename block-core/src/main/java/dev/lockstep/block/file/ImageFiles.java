package dev.lockstep.block.file;

import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import java.util.function.Consumer;

/// Operations on all files below an edge of the graph, except those of backing images.
///
/// @hidden
public final class ImageFiles {
    private ImageFiles() {}

    /// Starts writeback of the files. It may block.
    public static void startWriteback(Graph graph, Gate edge) {
        forEach(graph, edge, FileDevice::startWriteback);
    }

    /// Measures the files that have a [TruncationGuard]. A later truncation then cannot be mistaken for one that the
    /// last write has turned into a hole.
    public static void measure(Graph graph, Gate edge) {
        forEach(graph, edge, FileDevice::measureForGuard);
    }

    private static void forEach(Graph graph, Gate edge, Consumer<FileDevice> action) {
        Node node = graph.target(edge);
        if (node == null) {
            return;
        }
        if (node.bare() instanceof FileDevice file) {
            action.accept(file);
        }
        node.children().forEach((role, child) -> {
            if (!role.equals("backing")) {
                forEach(graph, child, action);
            }
        });
    }
}
