package dev.lockstep.cluster.procedure;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;

/// Collects what the steps of `volume verify` report about a volume's snapshots.
final class SnapshotFaults {
    private final ClusterClient client;
    private final String volume;
    private final Set<JsonNode> faults = new LinkedHashSet<>();

    /// The names of the snapshots by ID, loaded at the first fault.
    private final Map<String, String> names = new HashMap<>();

    SnapshotFaults(ClusterClient client, String volume) {
        this.client = client;
        this.volume = volume;
    }

    /// Adds the faults of a step, and returns a line for each new one. Those of a snapshot that the catalog does not
    /// list are left out, because it is being deleted or was never complete.
    List<String> add(JsonNode reported) throws IOException, InterruptedException {
        if (!reported.isEmpty() && names.isEmpty()) {
            for (JsonNode each : client.execute("snapshot-list", Json.object().put("name", volume))) {
                names.put(
                        each.path("id").asText(),
                        volume + "@" + each.path("name").asText());
            }
        }
        List<String> lines = new ArrayList<>();
        for (JsonNode each : reported) {
            String name = names.get(each.path("snapshot").asText());
            ObjectNode fault = each.deepCopy();
            if (name != null && faults.add(fault.put("snapshot", name))) {
                String hosts = fault.path("members")
                        .valueStream()
                        .map(JsonNode::asText)
                        .collect(Collectors.joining(","));
                String range = fault.path("length").asLong() == 0
                        ? ""
                        : " %s %s".formatted(fault.path("offset"), fault.path("length"));
                lines.add("%s%s %s %s"
                        .formatted(name, range, hosts, fault.path("outcome").asText()));
            }
        }
        return lines;
    }

    boolean has(String outcome) {
        return faults.stream().anyMatch(fault -> fault.path("outcome").asText().equals(outcome));
    }

    ArrayNode all() {
        return Json.array().addAll(faults);
    }
}
