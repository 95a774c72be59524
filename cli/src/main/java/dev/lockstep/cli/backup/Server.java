package dev.lockstep.cli.backup;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.LinkedHashMap;
import java.util.Map;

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
                .forEach(node -> nodes.put(node.path("node-name").asText(), node));
        return nodes;
    }
}
