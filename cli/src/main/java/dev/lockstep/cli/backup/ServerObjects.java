package dev.lockstep.cli.backup;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// The jobs, target nodes and dirty bitmaps that belong to one repository on one server.
///
/// Their names begin with the repository's ID, so a later run finds what a killed one left behind.
///
/// @param prefix `backup-ID-`
record ServerObjects(Server server, String prefix) {
    static final String PREFIX = "backup-";

    ServerObjects(Server server, Manifest manifest) {
        this(server, PREFIX + manifest.repository() + "-");
    }

    /// Adds a bitmap, which is persistent if the node can store it.
    ///
    /// @return why it is not persistent, or null if it is
    @Nullable
    String addBitmap(String node, String name) throws IOException, InterruptedException {
        try {
            server.execute("block-dirty-bitmap-add", bitmap(node, name).put("persistent", true));
            return null;
        } catch (QmpException e) {
            server.execute("block-dirty-bitmap-add", bitmap(node, name));
            return e.description();
        }
    }

    static ObjectNode bitmap(String node, String name) {
        return Json.object().put("node", node).put("name", name);
    }

    List<JsonNode> jobs() throws IOException, InterruptedException {
        return server.query("query-jobs")
                .valueStream()
                .filter(job -> job.path("id").asText().startsWith(prefix))
                .toList();
    }

    /// Cancels and dismisses the jobs, and deletes their target nodes.
    void removeJobs() throws IOException, InterruptedException {
        for (List<JsonNode> jobs = jobs(); !jobs.isEmpty(); jobs = jobs()) {
            for (JsonNode job : jobs) {
                ObjectNode id = Json.object().put("id", job.path("id").asText());
                if (job.path("status").asText().equals("concluded")) {
                    server.execute("job-dismiss", id);
                } else {
                    try {
                        server.execute("job-cancel", id);
                    } catch (QmpException _) {
                        // It is already ending.
                    }
                    server.awaitChange();
                }
            }
        }
        for (String node : server.nodes().keySet()) {
            if (node.startsWith(prefix)) {
                server.execute("blockdev-del", Json.object().put("node-name", node));
            }
        }
    }

    /// Removes every bitmap except those of each disk's newest backup.
    void removeUnusedBitmaps(Manifest manifest) throws IOException, InterruptedException {
        Map<String, List<String>> newest = new HashMap<>();
        manifest.allDisks().forEach(disk -> newest.put(disk.name(), disk.bitmaps()));
        for (Map.Entry<String, JsonNode> node : server.nodes().entrySet()) {
            for (String name : node.getValue().path("dirty-bitmaps").findValuesAsText("name")) {
                if (name.startsWith(prefix) && newest.values().stream().noneMatch(names -> names.contains(name))) {
                    server.execute("block-dirty-bitmap-remove", bitmap(node.getKey(), name));
                }
            }
        }
    }
}
