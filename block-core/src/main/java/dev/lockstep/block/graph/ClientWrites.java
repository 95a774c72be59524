package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;
import java.util.Set;
import java.util.stream.Stream;

/// Flushes the acknowledged writes that no later flush of their client would reach.
///
/// @hidden
public final class ClientWrites {
    private ClientWrites() {}

    /// Flushes the nodes that become backing images when the users of `before` move to `after`. The users' flushes
    /// end at the overlay, and would succeed although earlier writes were lost.
    static void flushCovered(Graph graph, Node before, Node after) throws BlockException {
        Set<Node> left = flushedWith(graph, before);
        left.removeAll(flushedWith(graph, after));
        for (Node node : graph.below(after)) {
            Gate edge = node.children().get("backing");
            Node backing = edge == null ? null : graph.target(edge);
            if (backing != null && left.contains(backing) && hasWrites(graph, backing)) {
                backing.device().flush();
            }
        }
    }

    private static boolean hasWrites(Graph graph, Node node) {
        return !node.device().capabilities().readOnly()
                && flushedWith(graph, node).stream().anyMatch(it -> it.writes().highest() > 0);
    }

    /// Returns a node and its descendants, without backing images.
    private static Set<Node> flushedWith(Graph graph, Node top) {
        return Edges.reached(
                Set.of(top),
                node -> node.children().entrySet().stream()
                        .filter(child -> !child.getKey().equals("backing"))
                        .flatMap(child -> Stream.ofNullable(graph.target(child.getValue()))));
    }
}
