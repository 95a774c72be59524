package dev.lockstep.control.node;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Option;
import dev.lockstep.control.lookup.NodeNames;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/// The content of the nodes with enabled dirty bitmaps before a `blockdev-reopen`, which can change it without a write.
final class TrackedDisks {
    private final Graph graph;
    private final List<String> existing;
    private final Map<String, Content> contents = new HashMap<>();

    /// @param leaves the node names of its storage. They distinguish files that had the same name at different times
    private record Content(Option options, List<String> leaves) {}

    TrackedDisks(Graph graph, NodeNames names, Node[] reopened) throws BlockException {
        this.graph = graph;
        existing = graph.nodes().stream().map(Node::name).toList();
        for (Node node : graph.nodes()) {
            if (Stream.of(reopened).anyMatch(it -> graph.isAbove(node, it))
                    && node.bitmaps().isRecording()) {
                contents.put(
                        node.name(),
                        new Content(names.contentOf(node), leaves(node).toList()));
            }
        }
    }

    /// Marks the disks whose content the reopen has changed. Their requests must still be suspended.
    void markChanged(NodeNames names) throws BlockException {
        for (Node node : graph.nodes()) {
            Content before = contents.get(node.name());
            // An inline child may have a new name after the reopen, but keeps its file.
            if (before != null
                    && !(before.options().equals(names.contentOf(node))
                            && leaves(node).filter(existing::contains).allMatch(before.leaves()::contains))) {
                node.markReplaced();
            }
        }
    }

    private Stream<String> leaves(Node node) {
        return node.children().isEmpty()
                ? Stream.of(node.name())
                : node.children().entrySet().stream()
                        .filter(child -> !child.getKey().equals("target"))
                        .flatMap(child -> Stream.ofNullable(graph.target(child.getValue())))
                        .flatMap(this::leaves);
    }
}
