package dev.lockstep.cli.backup;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.IOException;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;

/// A node that one backup job copies: a disk, or all disks of a pair in a row.
///
/// @param parts the disks in it, by ascending offset
record Source(String node, long sizeBytes, List<Part> parts) {
    /// A disk within a source.
    ///
    /// @param node the node that has the disk's dirty bitmaps
    /// @param peerNode the name of that node on the secondary of a pair
    record Part(String name, String node, String peerNode, long offset, long sizeBytes) {}

    /// Returns the disks of a pair's primary. Their bitmaps are on the nodes of the local images,
    /// which store them and record writes in either role.
    static Source ofPair(JsonNode status, Map<String, JsonNode> nodes) throws IOException {
        String pair = status.path("name").asText();
        String state = status.path("state").asText();
        if (!status.path("role").asText().equals("primary")) {
            throw new IOException(
                    "cannot back up %s: this node is the secondary. Run the backup on the primary".formatted(pair));
        }
        if (!Set.of("running", "syncing", "degraded").contains(state) || !nodes.containsKey(pair)) {
            throw new IOException("cannot back up %s in the state '%s'. See `lockstep colo status`, and try again"
                    .formatted(pair, state));
        }
        List<Part> parts = new ArrayList<>();
        for (JsonNode disk : status.path("disks")) {
            String name = disk.path("name").asText();
            boolean unnamed = name.equals(pair);
            parts.add(new Part(
                    name,
                    unnamed ? "local" : name,
                    unnamed ? "secondary-disk" : name,
                    disk.path("offsetBytes").asLong(),
                    disk.path("sizeBytes").asLong()));
        }
        return new Source(pair, size(nodes, pair), parts);
    }

    /// Returns the named exports and nodes, or all exported nodes if no name is given.
    static List<Source> ofExports(JsonNode exports, Map<String, JsonNode> nodes, List<String> names)
            throws IOException {
        Map<String, String> exported = new TreeMap<>();
        exports.forEach(export -> exported.put(
                export.path("id").asText(), export.path("node-name").asText()));
        Map<String, Source> byNode = new LinkedHashMap<>();
        for (String name : names.isEmpty() ? exported.keySet() : names) {
            String node = exported.getOrDefault(name, name);
            if (!nodes.containsKey(node)) {
                throw new IOException(
                        "the server has no export or node '%s'; `lockstep ctl query-named-block-nodes` lists its nodes"
                                .formatted(name));
            }
            long size = size(nodes, node);
            byNode.putIfAbsent(node, new Source(node, size, List.of(new Part(name, node, node, 0, size))));
        }
        if (byNode.isEmpty()) {
            throw new IOException("the server has no exports; name the nodes to back up with --disk");
        }
        return List.copyOf(byNode.values());
    }

    private static long size(Map<String, JsonNode> nodes, String node) {
        return Objects.requireNonNull(nodes.get(node)).at("/image/virtual-size").asLong();
    }
}
