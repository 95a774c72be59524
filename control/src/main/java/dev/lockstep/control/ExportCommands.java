package dev.lockstep.control;

import com.fasterxml.jackson.databind.node.ArrayNode;
import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.filter.writethrough.WriteThroughDevice;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.UserObjects;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.MarkedBytes;
import dev.lockstep.nbd.MetaContext;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.jspecify.annotations.Nullable;

/// NBD exports, and the server that has them.
final class ExportCommands {
    /// The event that tells that an export is gone.
    static final String DELETED = "BLOCK_EXPORT_DELETED";

    private final Names names;
    private final Graph graph;
    private final UserObjects objects;
    private final ExportServer server;

    /// By export that nbd-server-add made, what it was told to export.
    private final Map<String, String> devices = new ConcurrentHashMap<>();

    /// The kinds of exports.
    enum ExportType {
        NBD
    }

    /// What becomes of the clients of an export that is removed.
    enum RemoveMode {
        SAFE,
        HARD
    }

    /// Arguments of `block-export-add`.
    record Addition(
            @Argument("The kind of export.") ExportType type,

            @Argument("What the export is called in other commands.")
            String id,

            @Argument("The node that clients see.") String nodeName,

            @Argument(value = "Whether clients may write.", otherwise = "false")
            boolean writable,

            @Argument(value = "Whether a write is durable once it is answered.", otherwise = "false")
            boolean writethrough,

            @Argument("What clients ask for; the node's name unless it is given.") @Nullable
            String name,

            @Argument("Words for people who list the exports.") @Nullable
            String description,

            @Argument("Dirty bitmaps that clients may ask for: of the node, or of images below it, or"
                    + " of the node that is named with them.")
            @Nullable
            List<BitmapName> bitmaps,

            @Argument(value = "Whether clients may ask how deep in a chain each byte lies.", otherwise = "false")
            boolean allocationDepth,

            @Argument("An iothread. Which threads do the work is not chosen here.") @Nullable
            String iothread,

            @Argument(
                    value = "Whether the node is refused to users who insist on another iothread.",
                    otherwise = "false")
            boolean fixedIothread) {}

    /// Arguments of `block-export-del`.
    record Removal(
            @Argument("The export.") String id,

            @Argument(
                    value = "`safe` refuses while there are clients, `hard` hangs up on them.",
                    otherwise = "\"safe\"")
            RemoveMode mode) {}

    /// Arguments of `nbd-server-add`.
    record NbdAddition(
            @Argument("The node that clients see.") String device,

            @Argument("What clients ask for; the node's name unless it is given.") @Nullable
            String name,

            @Argument("Words for people who list the exports.") @Nullable
            String description,

            @Argument(value = "Whether clients may write.", otherwise = "false")
            boolean writable,

            @Argument("A dirty bitmap that clients may ask for.") @Nullable
            String bitmap) {}

    /// Arguments of `nbd-server-remove`.
    record NbdRemoval(
            @Argument("What clients ask for.") String name,

            @Argument(
                    value = "`safe` refuses while there are clients, `hard` hangs up on them.",
                    otherwise = "\"safe\"")
            RemoveMode mode) {}

    ExportCommands(Names names, UserObjects objects) {
        this.names = names;
        this.graph = names.graph();
        this.server = names.exports();
        this.objects = objects;
    }

    List<Command<?>> commands() {
        return List.of(
                Command.action(
                        "nbd-server-start",
                        "Listens for NBD clients.",
                        ServerDescription.Legacy.class,
                        legacy -> start(legacy.description())),
                Command.action(
                        "nbd-server-stop",
                        "Removes all exports, hangs up on their clients and stops listening.",
                        Command.Nothing.class,
                        _ -> server.stop()),
                Command.action(
                        "nbd-server-add",
                        "Exports a node, as block-export-add does; its id is the export's name.",
                        NbdAddition.class,
                        this::add),
                Command.action(
                        "nbd-server-remove",
                        "Removes an export that nbd-server-add made.",
                        NbdRemoval.class,
                        asked -> server.remove(asked.name(), asked.mode() == RemoveMode.HARD)),
                Command.action(
                        "block-export-add",
                        "Exports a node over NBD. The server has to run.",
                        Addition.class,
                        this::add),
                Command.action(
                        "block-export-del",
                        "Removes an export. BLOCK_EXPORT_DELETED tells when it is gone.",
                        Removal.class,
                        asked -> server.remove(asked.id(), asked.mode() == RemoveMode.HARD)),
                Command.query("query-block-exports", "Tells of all exports.", _ -> exports()));
    }

    /// Listens for NBD clients.
    void start(ServerDescription description) throws IOException {
        server.start(description, objects);
    }

    /// Whether the server names an object.
    boolean mention(String object) {
        return server.mentions(object);
    }

    /// Ends what was exported by a device's name: its disk leaves it.
    void end(String device) throws IOException, InterruptedException {
        for (Map.Entry<String, String> export : devices.entrySet()) {
            if (export.getValue().equals(device) && server.find(export.getKey()) != null) {
                server.remove(export.getKey(), true);
            }
        }
    }

    private void add(NbdAddition asked) throws IOException {
        String name = asked.name() == null ? asked.device() : asked.name();
        add(new Addition(
                ExportType.NBD,
                name,
                names.device(asked.device()).name(),
                asked.writable(),
                false,
                name,
                asked.description(),
                asked.bitmap() == null ? List.of() : List.of(new BitmapName(null, asked.bitmap())),
                false,
                null,
                false));
        devices.put(name, asked.device());
    }

    private void add(Addition asked) throws IOException {
        Node node = names.node(null, names.nodeNameOf(asked.nodeName()));
        if (asked.writable() && node.device().capabilities().readOnly()) {
            throw new QmpException("Block node is read-only");
        }
        if (asked.iothread() != null && !objects.has(asked.iothread())) {
            throw new QmpException("iothread \"%s\" not found".formatted(asked.iothread()));
        }
        server.checkFree(asked.id(), name(asked));
        Gate edge = graph.connect(
                node,
                "export '%s'".formatted(asked.id()),
                Access.shared(!asked.writable()).servedBy(asked.fixedIothread() ? asked.iothread() : null));
        List<DirtyBitmap> used = new ArrayList<>();
        boolean added = false;
        try {
            Export export = export(asked, edge);
            for (BitmapName name : asked.bitmaps() == null ? List.<BitmapName>of() : asked.bitmaps()) {
                DirtyBitmap bitmap = bitmap(node, name);
                if (!asked.writable()
                        && bitmap.isEnabled()
                        && bitmap.equals(node.bitmaps().find(name.name()))
                        && !node.device().capabilities().readOnly()) {
                    throw new QmpException(
                            "Enabled bitmap '%s' incompatible with readonly export".formatted(name.name()));
                }
                bitmap.use();
                used.add(bitmap);
                export = export.withContext(MetaContext.dirtyBitmap(name.name(), MarkedBytes.of(bitmap)));
            }
            server.add(asked.id(), edge, export, used);
            devices.remove(asked.id());
            added = true;
        } finally {
            if (!added) {
                used.forEach(DirtyBitmap::release);
                graph.disconnect(edge);
            }
        }
    }

    private static String name(Addition asked) {
        return asked.name() == null ? asked.nodeName() : asked.name();
    }

    private DirtyBitmap bitmap(Node exported, BitmapName name) throws IOException {
        if (name.node() != null) {
            return BitmapName.of(name.owner(names, exported).bitmaps(), name.name());
        }
        DirtyBitmap found = OpenImage.bitmap(graph, exported, name.name());
        if (found == null) {
            throw new QmpException("Bitmap '%s' is not found".formatted(name.name()));
        }
        return found;
    }

    private static Export export(Addition asked, Gate edge) {
        String description = asked.description() == null ? "" : asked.description();
        Gate root = asked.writethrough() ? new Gate(new WriteThroughDevice(edge)) : edge;
        Export export = new Export(name(asked), description, root);
        return asked.allocationDepth() ? export.withContext(MetaContext.allocationDepth(root)) : export;
    }

    private ArrayNode exports() {
        ArrayNode all = Json.array();
        for (ExportServer.Entry entry : server.entries()) {
            all.addObject()
                    .put("id", entry.id())
                    .put("type", "nbd")
                    .put("node-name", String.valueOf(graph.target(entry.edge())))
                    .put("shutting-down", entry.isEnding());
        }
        return all;
    }
}
