package dev.lockstep.control.disk;

import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.ImageFiles;
import dev.lockstep.block.graph.Node;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.job.JobCommands;
import dev.lockstep.control.lookup.ExportTable;
import dev.lockstep.control.quorum.ChildOptions;
import dev.lockstep.image.NewOverlayImage;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentHashMap;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// The monitor commands behind `lockstep disk`.
@SuppressWarnings("InvalidBlockTag")
public final class DiskCommands {
    private final DiskServer server;
    private final JobCommands jobs;

    /// The running or last operation of each disk.
    private final Map<String, DiskOperation> operations = new ConcurrentHashMap<>();

    record Cancellation(
            @Argument("The disk's name in `query-disks`.") String disk) {}

    record Overlay(
            @Argument("The node above the backing images.") String nodeName) {}

    public DiskCommands(DiskServer server, JobCommands jobs) {
        this.server = server;
        this.jobs = jobs;
    }

    public List<Command<?>> commands() {
        return List.of(
                Command.query(
                        "query-disks",
                        "Lists each exported disk's `chain`, `jobs` and last `operation`. Only in Lockstep.",
                        _ -> disks()),
                new Command<>(
                        "query-backing-files",
                        "Lists each backing or data file's `filename`, `role`, `version` if known, and whether it is the server's `own`. Only in Lockstep.",
                        Overlay.class,
                        asked -> addBackingFiles(Json.array(), server.names().node(asked.nodeName()), "", false)),
                new Command<>(
                        "disk-start",
                        "Starts an operation of `lockstep disk`, or joins it, and returns its `id`. Only in Lockstep.",
                        DiskRequest.class,
                        this::start),
                Command.action(
                        "disk-cancel",
                        "Cancels a disk's operation, if one is running. Only in Lockstep.",
                        Cancellation.class,
                        asked -> Optional.ofNullable(operations.get(asked.disk()))
                                .ifPresent(DiskOperation::cancel)));
    }

    private ArrayNode disks() throws IOException, InterruptedException {
        Map<Node, ObjectNode> disks = new LinkedHashMap<>();
        JsonNode allJobs = server.execute("query-jobs", Map.of());
        for (ExportTable.Entry export : server.names().exports().entries()) {
            // Read before the chain, which a finished operation has then changed.
            ObjectNode operation = Optional.ofNullable(operations.get(export.id()))
                    .map(DiskOperation::report)
                    .orElse(null);
            List<Node> chain = server.chain(export.id());
            ObjectNode disk = Json.object()
                    .put("name", export.id())
                    .put("size", export.edge().size());
            chain.forEach(image -> disk.withArrayProperty("chain")
                    .addObject()
                    .put("filename", server.name(image))
                    .put("format", NewOverlayImage.formatOf(server.graph(), image))
                    .put("node-name", image.name())
                    .put(
                            "detached",
                            !ImageFiles.lostNames(server.graph(), image).isEmpty()));
            disk.putArray("jobs")
                    .addAll(allJobs.valueStream()
                            .filter(job -> jobs.uses(job.path("id").asString(), chain))
                            .toList());
            disk.put("export-name", export.export().name()).set("operation", operation);
            disks.computeIfAbsent(chain.getFirst(), _ -> disk)
                    .withArrayProperty("exports")
                    .add(export.id());
        }
        return Json.array().addAll(disks.values());
    }

    /// Adds the files below a node that belong to backing images, or are data files. It omits the children of a quorum,
    /// which may hang.
    ///
    /// @param role `backing` or `data-file` below such an edge, else empty
    /// @param isOwn whether the server has written to this image, and can change it only through the disk's bitmaps
    private ArrayNode addBackingFiles(ArrayNode files, Node node, String role, boolean isOwn) throws IOException {
        if (!node.children().isEmpty() && !node.driver().equals("quorum")) {
            for (String edge : new TreeSet<>(node.children().keySet())) {
                Node child = ChildOptions.child(server.graph(), node, edge);
                if (child != null && edge.equals("backing")) {
                    boolean isFrozen = child.device().capabilities().readOnly();
                    addBackingFiles(
                            files, child, edge, isFrozen && child.writes().highest() > 0);
                } else if (child != null && edge.equals("data-file") && role.isEmpty()) {
                    addBackingFiles(files, child, edge, true);
                } else if (child != null) {
                    addBackingFiles(files, child, role, isOwn);
                }
            }
        } else if (!role.isEmpty()) {
            String version =
                    role.equals("backing") && node.bare() instanceof FileDevice file ? ImageFiles.version(file) : null;
            files.addObject()
                    .put("filename", server.name(node))
                    .put("role", role)
                    .put("version", version)
                    .put("own", isOwn);
        }
        return files;
    }

    private JsonNode start(DiskRequest asked) throws IOException {
        if (asked.shallow() && asked.type() != DiskRequest.Type.MOVE) {
            throw new QmpException("only a move can be shallow. Omit 'shallow'");
        }
        DiskOperation fresh = new DiskOperation(server, asked);
        DiskSteps steps = new DiskSteps(server, asked, fresh);
        DiskOperation current = operations.merge(asked.disk(), fresh, (old, _) -> old.isRunning() ? old : fresh);
        if (current.equals(fresh)) {
            Thread.ofVirtual().name("disk-" + asked.disk()).start(() -> fresh.run(steps::run));
            return fresh.report();
        }
        return current.join(asked);
    }
}
