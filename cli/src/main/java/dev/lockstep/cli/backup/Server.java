package dev.lockstep.cli.backup;

import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The monitor of the server whose disks are backed up.
interface Server extends AutoCloseable {
    /// An edge of the graph, with the names of its nodes.
    record Edge(String parent, String role, String child) {
        /// Returns a node's child in a role, or null.
        static @Nullable String child(List<Edge> edges, String parent, String role) {
            return edges.stream()
                    .filter(it -> it.parent.equals(parent) && it.role.equals(role))
                    .map(Edge::child)
                    .findFirst()
                    .orElse(null);
        }
    }

    /// Returns the monitor's address.
    Address address();

    JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException;

    /// Waits until a job's status may have changed, or for a fraction of a second.
    void awaitChange() throws InterruptedException;

    /// Connects to the other node of a pair with the same credentials.
    Server connectPeer(Address monitor) throws IOException, InterruptedException;

    @Override
    void close();

    default JsonNode query(String command) throws IOException, InterruptedException {
        return execute(command, Json.object());
    }

    /// Runs a query that returns a list, which is empty if the server lacks the command, as QEMU may.
    default JsonNode queryIfKnown(String command) throws IOException, InterruptedException {
        try {
            return query(command);
        } catch (QmpException _) {
            return Json.array();
        }
    }

    /// Returns `query-named-block-nodes` by node name.
    default Map<String, JsonNode> nodes() throws IOException, InterruptedException {
        Map<String, JsonNode> nodes = new LinkedHashMap<>();
        execute("query-named-block-nodes", Json.object().put("flat", true))
                .forEach(node -> nodes.put(node.path("node-name").asString(), node));
        return nodes;
    }

    /// Returns the nodes that are encrypted, or read from one that is. QEMU has these queries too.
    ///
    /// @param nodes the result of [#nodes]
    default Set<String> encryptedDisks(Map<String, JsonNode> nodes) throws IOException, InterruptedException {
        Set<String> found = new HashSet<>();
        nodes.forEach((name, node) -> {
            if (node.path("encrypted").asBoolean()) {
                found.add(name);
            }
        });
        if (found.isEmpty()) {
            return found;
        }
        List<Edge> edges = edges();
        for (boolean hasGrown = true; hasGrown; ) {
            hasGrown = false;
            for (Edge edge : edges) {
                if (!edge.role.equals("target") && found.contains(edge.child)) {
                    hasGrown |= found.add(edge.parent);
                }
            }
        }
        return found;
    }

    /// Returns the edges between the server's nodes.
    default List<Edge> edges() throws IOException, InterruptedException {
        JsonNode graph = query("x-debug-query-block-graph");
        Map<JsonNode, String> names = new HashMap<>();
        for (JsonNode node : graph.path("nodes")) {
            if (node.path("type").asString().equals("block-driver")) {
                names.put(node.path("id"), node.path("name").asString());
            }
        }
        List<Edge> edges = new ArrayList<>();
        for (JsonNode edge : graph.path("edges")) {
            String parent = names.get(edge.path("parent"));
            String child = names.get(edge.path("child"));
            if (parent != null && child != null) {
                edges.add(new Edge(parent, edge.path("name").asString(), child));
            }
        }
        return edges;
    }

    /// Returns whether the server's schema lists an argument of a command.
    default boolean accepts(String command, String argument) throws IOException, InterruptedException {
        Map<String, JsonNode> schema = new HashMap<>();
        query("query-qmp-schema").forEach(entry -> schema.put(entry.path("name").asString(), entry));
        String type =
                schema.getOrDefault(command, Json.object()).path("arg-type").asString();
        return schema.getOrDefault(type, Json.object())
                .path("members")
                .findValuesAsString("name")
                .contains(argument);
    }
}
