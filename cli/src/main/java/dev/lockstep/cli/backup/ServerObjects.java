package dev.lockstep.cli.backup;

import dev.lockstep.backup.Manifest;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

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

    /// Returns the name of a bitmap's end marker: a disabled bitmap in which only the disk's last cluster is set.
    ///
    /// QEMU does not mark the range that a disk loses when it is shrunk and grown again. But it and Lockstep
    /// drop the bits beyond the end, so a clear end marker reveals the shrink.
    static String endMarker(String bitmap) {
        return bitmap + "-end";
    }

    /// Adds a bitmap and its markers, which are persistent if the node can store them.
    ///
    /// @return why they are not persistent, or null if they are
    @Nullable
    String addBitmap(String node, String name, long sizeBytes, BackingFiles backing)
            throws IOException, InterruptedException {
        String notPersistent = null;
        try {
            server.execute("block-dirty-bitmap-add", bitmap(node, name).put("persistent", true));
        } catch (QmpException e) {
            // A server that fails to store the bitmap keeps it in memory.
            if (server.nodes()
                    .getOrDefault(node, Json.object())
                    .path("dirty-bitmaps")
                    .findValuesAsString("name")
                    .contains(name)) {
                server.execute("block-dirty-bitmap-remove", bitmap(node, name));
            }
            server.execute("block-dirty-bitmap-add", bitmap(node, name));
            // The server's own advice is for clients of its monitor.
            notPersistent = e.description().contains("persistent=false")
                    ? "only a writable quorum with a state, or the format node of a regular file or a qcow2 image, can store a dirty bitmap"
                    : e.description();
        }
        server.execute(
                "block-dirty-bitmap-add",
                bitmap(node, endMarker(name)).put("disabled", true).put("persistent", notPersistent == null));
        String chain = backing.chainMarker(name);
        if (chain != null) {
            server.execute("block-dirty-bitmap-add", bitmap(node, chain).put("disabled", true));
        }
        String state = backing.stateMarker(name);
        if (state != null) {
            server.execute(
                    "block-dirty-bitmap-add",
                    bitmap(node, state).put("disabled", true).put("persistent", notPersistent == null));
        }
        if (sizeBytes > 0) {
            mark(node, endMarker(name), sizeBytes - 1);
        }
        return notPersistent;
    }

    /// Sets one bit without writing to the disk, by merging the bitmap of a written null node of one byte.
    private void mark(String node, String name, long offset) throws IOException, InterruptedException {
        String scratch = prefix + "mark";
        server.execute(
                "blockdev-add",
                Json.object().put("driver", "null-co").put("node-name", scratch).put("size", 1));
        server.execute("block-dirty-bitmap-add", bitmap(scratch, "mark"));
        server.execute(
                "human-monitor-command",
                Json.object().put("command-line", "qemu-io %s \"write -q 0 1\"".formatted(scratch)));
        ObjectNode merge = Json.object().put("node", node).put("target", name);
        merge.putArray("bitmaps").add(bitmap(scratch, "mark").put("offset", offset));
        server.execute("block-dirty-bitmap-merge", merge);
        server.execute("blockdev-del", Json.object().put("node-name", scratch));
    }

    static ObjectNode bitmap(String node, String name) {
        return Json.object().put("node", node).put("name", name);
    }

    List<JsonNode> jobs() throws IOException, InterruptedException {
        return server.query("query-jobs")
                .valueStream()
                .filter(job -> job.path("id").asString().startsWith(prefix))
                .toList();
    }

    /// Cancels and dismisses the jobs, and deletes their target nodes.
    void removeJobs() throws IOException, InterruptedException {
        for (List<JsonNode> jobs = jobs(); !jobs.isEmpty(); jobs = jobs()) {
            for (JsonNode job : jobs) {
                ObjectNode id = Json.object().put("id", job.path("id").asString());
                if (job.path("status").asString().equals("concluded")) {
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

    /// Removes every bitmap except those of each disk's newest backup, and those stored in a read-only backing image.
    void removeUnusedBitmaps(Manifest manifest) throws IOException, InterruptedException {
        List<String> used = manifest.heads().stream()
                .flatMap(disk -> disk.bitmaps().stream())
                .flatMap(name -> Stream.of(name, endMarker(name)))
                .toList();
        for (Map.Entry<String, JsonNode> node : server.nodes().entrySet()) {
            for (JsonNode bitmap : node.getValue().path("dirty-bitmaps")) {
                String name = bitmap.path("name").asString();
                boolean isReadOnly = node.getValue().path("ro").asBoolean()
                        && bitmap.path("persistent").asBoolean();
                if (name.startsWith(prefix) && !used.contains(name.split(BackingFiles.MARKER, 2)[0]) && !isReadOnly) {
                    server.execute("block-dirty-bitmap-remove", bitmap(node.getKey(), name));
                }
            }
        }
    }
}
