package dev.lockstep.cli.backup;

import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Set;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The monitor of the server whose disks are backed up.
interface Server extends AutoCloseable {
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
        JsonNode graph = query("x-debug-query-block-graph");
        Map<JsonNode, String> names = new HashMap<>();
        for (JsonNode node : graph.path("nodes")) {
            if (node.path("type").asString().equals("block-driver")) {
                names.put(node.path("id"), node.path("name").asString());
            }
        }
        for (boolean hasGrown = true; hasGrown; ) {
            hasGrown = false;
            for (JsonNode edge : graph.path("edges")) {
                String parent = names.get(edge.path("parent"));
                boolean isCopy = edge.path("name").asString().equals("target");
                if (parent != null && !isCopy && found.contains(names.get(edge.path("child")))) {
                    hasGrown |= found.add(parent);
                }
            }
        }
        return found;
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
