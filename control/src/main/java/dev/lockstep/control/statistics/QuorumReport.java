package dev.lockstep.control.statistics;

import com.fasterxml.jackson.databind.node.ArrayNode;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.quorum.ChildStatus;
import dev.lockstep.block.quorum.QuorumChild;
import dev.lockstep.block.quorum.QuorumDevice;
import dev.lockstep.qmp.Json;

/// Reports the children of all quorums in a graph.
record QuorumReport(Graph graph) {
    /// Returns the reply of `query-quorum`.
    ArrayNode children() {
        ArrayNode all = Json.array();
        for (Node node : graph.nodes()) {
            if (node.bare() instanceof QuorumDevice quorum) {
                for (ChildStatus status : quorum.status()) {
                    QuorumChild child = status.child();
                    all.addObject()
                            .put("quorum", node.name())
                            .put("node-name", child.currentName(graph))
                            .put("filename", child.filename(graph))
                            .put("faults", status.faults())
                            .put("damaged-bytes", status.damagedBytes())
                            .put("repaired-bytes", status.repairedBytes());
                }
            }
        }
        return all;
    }

    /// Returns an entry of `query-disk-health` for each damaged child.
    ArrayNode damage() {
        ArrayNode all = Json.array();
        children()
                .valueStream()
                .filter(child -> child.path("damaged-bytes").asLong() > 0)
                .forEach(child -> all.addObject()
                        .put("device", child.path("filename").asText())
                        .put("healthy", false)
                        .put(
                                "error",
                                "%s bytes of this quorum child are damaged; repair or replace it"
                                        .formatted(child.path("damaged-bytes"))));
        return all;
    }
}
