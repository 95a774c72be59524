package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import java.util.List;

/// Operations on edges whose user has stopped waiting for its requests in flight.
@SuppressWarnings("InvalidBlockTag")
public final class StalledEdges {
    private StalledEdges() {}

    /// Fails an edge's waiting and future requests. Unlike [Gate#fail], it does not abort the device, which may have
    /// other users.
    public static void reject(Gate edge, BlockException cause) {
        BlockException _ = edge.reject(cause);
    }

    /// Removes a root edge without draining it. Only [Passage]s may be in flight, whose work counts on other edges.
    public static void forget(Graph graph, Gate root) throws BlockException {
        graph.end(List.of(root));
    }

    /// Fails if a node has an abandoned request in flight, which could overwrite what a new user writes.
    public static void requireNone(Graph graph, Node node) throws BlockException {
        for (EdgeInfo use : graph.uses().of(node)) {
            if (use.gate().failure() != null && use.gate().inFlight() > 0) {
                throw new BlockException(
                        Kind.INVALID,
                        "cannot write to node '%s': it has not completed a request of %s. Check its storage and retry"
                                .formatted(node.name(), use.title()));
            }
        }
    }
}
