package dev.lockstep.cli.backup;

import dev.lockstep.backup.Manifest;
import dev.lockstep.block.Units;
import dev.lockstep.block.file.FileVersion;
import dev.lockstep.colo.disk.PairNodes;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.InvalidPathException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import java.util.UUID;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;

/// A node that one backup job copies: a disk, or all disks of a pair in a row.
///
/// @param parts the disks in it, by ascending offset
/// @param checksummed whether the server recognizes lost blocks, and can copy the rest
record Source(String node, long sizeBytes, List<Part> parts, boolean checksummed) {
    /// Precedes the UUID in a [Part#source].
    private static final String QUORUM = ", the quorum ";

    /// A disk within a source.
    ///
    /// @param node the node that has the disk's dirty bitmaps
    /// @param peerNode the name of that node on the secondary of a pair
    /// @param identities distinguish it from other disks of its name: the pair's ID, or the location of the image
    ///     and of the one that the server's start command names
    /// @param quorum the quorum that stores it, or null
    /// @param version the suffix of its bitmaps' names, which changes whenever another program may have changed a
    ///     read-only disk; empty for a writable one
    /// @param bitmaps the node's dirty bitmaps by name, as the server reports them
    record Part(
            String name,
            String node,
            String peerNode,
            long offset,
            long sizeBytes,
            List<String> identities,
            @Nullable QuorumBelow quorum,
            String version,
            BackingFiles backing,
            Map<String, JsonNode> bitmaps) {
        /// Returns the description of this disk that its backups record.
        String source() {
            return identities.getFirst() + (quorum == null ? "" : QUORUM + quorum.uuid());
        }

        /// Returns whether a recorded [#source] has this disk's quorum, or one of its identities.
        boolean isSource(String recorded) {
            return (quorum != null && recorded.endsWith(QUORUM + quorum.uuid()))
                    || identities.stream().anyMatch(it -> recorded.equals(it) || recorded.startsWith(it + QUORUM));
        }

        /// Returns whether its bitmaps mark the range that a growth adds, which may have any content.
        boolean marksGrowth() {
            return quorum != null && quorum.node().equals(node);
        }

        /// Returns the ranges of this disk that its source's job reports as lost.
        List<Manifest.Range> lostIn(JsonNode job) {
            List<Manifest.Range> lost = new ArrayList<>();
            for (JsonNode range : job.path("lost")) {
                long start = range.path("offset").asLong() - offset;
                long from = Math.max(0, start);
                long to = Math.min(sizeBytes, start + range.path("length").asLong());
                if (from < to) {
                    lost.add(new Manifest.Range(from, to - from));
                }
            }
            return lost;
        }

        /// Returns the bitmap that records this disk's writes since a backup, or null.
        @Nullable
        JsonNode bitmapOf(Manifest.Disk backup) {
            return backup.bitmaps().stream()
                    .map(bitmaps::get)
                    .filter(Objects::nonNull)
                    .findFirst()
                    .orElse(null);
        }
    }

    /// Returns the disks of a pair's primary. Their bitmaps are on the nodes of the local images,
    /// which store them and record writes in either role.
    static Source ofPair(Server server, JsonNode status, Map<String, JsonNode> nodes, boolean assumeUnchanged)
            throws IOException, InterruptedException {
        String pair = status.path("name").asString();
        String state = status.path("state").asString();
        if (!status.path("role").asString().equals("primary")) {
            throw new IOException(
                    "cannot back up %s: this node is the secondary. Run the backup on the primary".formatted(pair));
        }
        if (!Set.of("running", "syncing", "degraded").contains(state) || !nodes.containsKey(pair)) {
            throw new IOException("cannot back up %s in the state '%s'. See `lockstep colo status`, and try again"
                    .formatted(pair, state));
        }
        List<Part> parts = new ArrayList<>();
        for (JsonNode disk : status.path("disks")) {
            String name = disk.path("name").asString();
            String node = !name.equals(pair)
                    ? name
                    : nodes.containsKey(PairNodes.NAMESAKE) ? PairNodes.NAMESAKE : PairNodes.LOCAL;
            parts.add(new Part(
                    name,
                    node,
                    node.equals(PairNodes.LOCAL) ? "secondary-disk" : node,
                    disk.path("offsetBytes").asLong(),
                    disk.path("sizeBytes").asLong() + disk.path("headerBytes").asLong(),
                    List.of("the pair " + status.path("pairId").asString(pair)),
                    /* quorum= */ null,
                    /* version= */ "",
                    BackingFiles.of(server, node, false, assumeUnchanged),
                    bitmaps(nodes, node)));
        }
        return new Source(pair, size(nodes, pair), parts, status.hasNonNull("integrity"));
    }

    /// Returns the named exports and nodes, or all exported nodes if no name is given.
    static List<Source> ofExports(
            Server server, Map<String, JsonNode> nodes, List<String> names, boolean assumeUnchanged)
            throws IOException, InterruptedException {
        Map<String, String> exported = new TreeMap<>();
        server.query("query-block-exports")
                .forEach(export -> exported.put(
                        export.path("id").asString(), export.path("node-name").asString()));
        Map<String, Source> byNode = new LinkedHashMap<>();
        for (String name : names.isEmpty() ? exported.keySet() : names) {
            String node = exported.containsKey(name) ? exported.get(name) : currentNode(server, name);
            if (!nodes.containsKey(node)) {
                throw new IOException(
                        "the server has no export or node '%s'; `lockstep ctl query-named-block-nodes` lists its nodes"
                                .formatted(name));
            }
            long size = size(nodes, node);
            String image = belowJob(server, nodes, name, node);
            List<String> identities = new ArrayList<>();
            identities.add(location(nodes.get(node).path("file").asString(), server.address()));
            for (JsonNode disk : server.queryIfKnown("query-disk-switches")) {
                if (disk.path("node-name").asString().equals(image) && disk.has("start-image")) {
                    identities.add(location(disk.path("start-image").asString(), server.address()));
                }
            }
            String version = nodes.get(node).path("ro").asBoolean() ? version(nodes.get(node), server.address()) : "";
            BackingFiles backing = BackingFiles.of(server, image, !image.equals(node), assumeUnchanged);
            QuorumBelow quorum = QuorumBelow.find(server, nodes, image);
            String owner = quorum != null && quorum.isDisk() ? quorum.node() : image;
            Part part =
                    new Part(name, owner, owner, 0, size, identities, quorum, version, backing, bitmaps(nodes, owner));
            byNode.putIfAbsent(node, new Source(node, size, List.of(part), false));
        }
        if (byNode.isEmpty()) {
            throw new IOException("the server has no exports; name the nodes to back up with --disk");
        }
        return List.copyOf(byNode.values());
    }

    /// Returns the [Part#version] of a read-only node. It is random unless the node is a whole raw file on this host.
    private static String version(JsonNode node, Address monitor) {
        try {
            Path file = Path.of(node.path("file").asString());
            if (monitor instanceof Address.Unix
                    && Set.of("raw", "file").contains(node.path("drv").asString())
                    && file.isAbsolute()
                    && Math.abs(Files.size(file)
                                    - node.at("/image/virtual-size").asLong())
                            < Units.SECTOR_BYTES) {
                return "-"
                        + FileVersion.changeMark(file, "ino")
                                .map(mark -> UUID.nameUUIDFromBytes(mark.getBytes(StandardCharsets.UTF_8)))
                                .orElseGet(UUID::randomUUID);
            }
        } catch (IOException | InvalidPathException _) {
            // Nothing shows that the file is unchanged.
        }
        return "-" + UUID.randomUUID();
    }

    /// Returns the node that has an export's bitmaps. The filter of a `lockstep disk` job has none, and does not last.
    private static String belowJob(Server server, Map<String, JsonNode> nodes, String export, String node)
            throws IOException, InterruptedException {
        String driver = nodes.getOrDefault(node, Json.object()).path("drv").asString();
        if (Set.of("mirror_top", "copy-on-read").contains(driver)
                && bitmaps(nodes, node).isEmpty()) {
            for (JsonNode disk : server.queryIfKnown("query-disks")) {
                if (disk.at("/operation/running").asBoolean()
                        && disk.path("size").asLong()
                                == size(nodes, disk.at("/chain/0/node-name").asString())
                        && disk.path("exports")
                                .valueStream()
                                .anyMatch(it -> it.asString().equals(export))) {
                    return disk.at("/chain/0/node-name").asString();
                }
            }
        }
        return node;
    }

    /// A node of the server's start command stands for its disk, which may have switched to another node.
    private static String currentNode(Server server, String node) throws IOException, InterruptedException {
        for (JsonNode disk : server.queryIfKnown("query-disk-switches")) {
            if (disk.path("start-node").asString().equals(node)
                    && !disk.path("node-name").asString().isEmpty()) {
                return disk.path("node-name").asString();
            }
        }
        return node;
    }

    /// Names an image and its host. It includes the monitor if the file name is relative, or if the server may be on
    /// another host, as it is behind a tunnel.
    private static String location(String file, Address monitor) throws IOException {
        if (!monitor.isLoopback()) {
            return "%s at %s".formatted(file, monitor);
        }
        String host = Files.readString(Path.of("/proc/sys/kernel/hostname")).strip();
        return file.startsWith("/") && monitor instanceof Address.Unix
                ? "%s on %s".formatted(file, host)
                : "%s at %s on %s".formatted(file, monitor.absolute(), host);
    }

    private static Map<String, JsonNode> bitmaps(Map<String, JsonNode> nodes, String node) {
        Map<String, JsonNode> bitmaps = new TreeMap<>();
        nodes.getOrDefault(node, Json.object())
                .path("dirty-bitmaps")
                .forEach(bitmap -> bitmaps.put(bitmap.path("name").asString(), bitmap));
        return bitmaps;
    }

    static long size(Map<String, JsonNode> nodes, String node) {
        return Objects.requireNonNull(nodes.get(node)).at("/image/virtual-size").asLong();
    }
}
