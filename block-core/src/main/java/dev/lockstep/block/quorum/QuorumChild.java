package dev.lockstep.block.quorum;

import dev.lockstep.block.Urls;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;

/// A child of a quorum.
///
/// @param node its node name, for events
/// @param gate the edge to it
public record QuorumChild(String node, Gate gate) {
    /// Returns the name of the node behind the gate, which differs from [#node] after a job has replaced that node.
    public String currentName(Graph graph) {
        Node current = graph.target(gate);
        return current == null ? node : current.name();
    }

    /// Returns the name of the child's file, or its description if it has none.
    public String filename(Graph graph) {
        Node current = graph.target(gate);
        return current == null || current.filename().isEmpty() ? gate.description() : Urls.redact(current.filename());
    }
}
