package dev.lockstep.cli.backup;

import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.Map;
import java.util.Set;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;

/// The quorum with a state in which a disk is stored. Each host has other names for its children, and the same UUID.
///
/// @param node the quorum's node
/// @param isDisk whether the disk is the whole quorum, without a format, so that the quorum's bitmaps describe it
record QuorumBelow(String node, String uuid, boolean isDisk) {
    /// The drivers that leave each byte at its offset, unless their size differs from their file's.
    private static final Set<String> TRANSPARENT = Set.of("raw", "probed", "write-through", "throttle");

    /// Returns the quorum of a node, or null if it has none.
    ///
    /// @param nodes the result of [Server#nodes]
    static @Nullable QuorumBelow find(Server server, Map<String, JsonNode> nodes, String disk)
            throws IOException, InterruptedException {
        if (nodes.values().stream().noneMatch(it -> it.path("drv").asString().equals("quorum"))) {
            return null;
        }
        JsonNode quorums = server.queryIfKnown("quorum-status");
        var edges = server.edges();
        boolean isDisk = true;
        for (String node = disk; node != null; node = Server.Edge.child(edges, node, "file")) {
            for (JsonNode quorum : quorums) {
                if (quorum.path("node-name").asString().equals(node) && quorum.has("uuid")) {
                    boolean isWhole = quorum.path("size").asLong() == Source.size(nodes, disk);
                    return new QuorumBelow(node, quorum.path("uuid").asString(), isDisk && isWhole);
                }
            }
            isDisk &= TRANSPARENT.contains(
                    nodes.getOrDefault(node, Json.object()).path("drv").asString());
        }
        return null;
    }
}
