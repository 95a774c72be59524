package dev.lockstep.control.node;

import dev.lockstep.block.graph.EdgeReport;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.qmp.Json;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// Builds the reply of `x-debug-query-block-graph`: the nodes, their external users, and the edges
/// with their permissions.
final class GraphReport {
    private static final List<String> READING = List.of("consistent-read");
    private static final List<String> WRITING = List.of("resize", "write", "consistent-read");
    private static final List<String> ALONE = List.of("write-unchanged", "consistent-read");
    private static final List<String> TOGETHER = List.of("resize", "write-unchanged", "write", "consistent-read");

    private final Graph graph;
    private final ObjectNode report = Json.object();
    private final ArrayNode nodes = report.putArray("nodes");
    private final ArrayNode edges = report.putArray("edges");
    private final Map<Node, Long> numbers = new HashMap<>();

    private GraphReport(Graph graph) {
        this.graph = graph;
    }

    /// As in QEMU, nodes are listed newest first, and their edges in the order of creation.
    static ObjectNode of(Graph graph) {
        List<EdgeReport> edges = graph.edges();
        GraphReport made = new GraphReport(graph);
        graph.nodes().forEach(made::number);
        Map<String, EdgeReport> byChild = new HashMap<>();
        for (EdgeReport edge : edges) {
            if (edge.parent() == null) {
                made.add(edge);
            } else {
                byChild.put(edge.parent().name() + "/" + edge.role(), edge);
            }
        }
        for (Node node : graph.nodes().reversed()) {
            for (String role : node.children().keySet()) {
                EdgeReport edge = byChild.get(node.name() + "/" + role);
                if (edge != null) {
                    made.add(edge);
                }
            }
        }
        return made.report;
    }

    private void add(EdgeReport edge) {
        Node parent = edge.parent();
        ObjectNode entry = edges.addObject()
                .put("parent", parent == null ? add("block-backend", edge.user()) : number(parent))
                .put("child", number(edge.target()))
                .put("name", parent == null ? "root" : edge.role());
        // An image needs its backing image only while it has readers itself.
        boolean idle = parent != null && edge.role().equals("backing") && !graph.isReached(parent);
        words(entry.putArray("perm"), idle ? List.of() : edge.writes() ? WRITING : READING);
        words(entry.putArray("shared-perm"), edge.sharesWrites() ? TOGETHER : ALONE);
    }

    private long number(Node node) {
        return numbers.computeIfAbsent(node, _ -> add("block-driver", node.name()));
    }

    private long add(String type, String name) {
        long number = nodes.size() + 1L;
        nodes.insertObject(0).put("id", number).put("type", type).put("name", name);
        return number;
    }

    private static void words(ArrayNode array, List<String> words) {
        words.forEach(array::add);
    }
}
