package dev.lockstep.control.export;

import dev.lockstep.block.HeapSpace;
import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.filter.writethrough.WriteThroughDevice;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.replication.WritePath;
import dev.lockstep.control.bitmap.BitmapName;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.ArgumentRecord;
import dev.lockstep.control.command.Base;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.lookup.ExportTable;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.control.node.NodeCommands;
import dev.lockstep.export.Endpoint;
import dev.lockstep.export.fuse.FuseServer;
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
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ThreadLocalRandom;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.ArrayNode;

/// The commands for exports and the NBD server.
@SuppressWarnings("InvalidBlockTag")
public final class ExportCommands {
    /// The event for a removed export.
    public static final String DELETED = "BLOCK_EXPORT_DELETED";

    private final Names names;
    private final Graph graph;
    private final NodeCommands nodes;
    private final UserObjects objects;
    private final ExportTable table;
    private final ExportServer server;
    private final long runId = ThreadLocalRandom.current().nextLong();

    /// The `device` argument of each export that `nbd-server-add` created, by export ID.
    private final Map<String, String> devices = new ConcurrentHashMap<>();

    /// The export types.
    enum ExportType {
        NBD,
        VHOST_USER_BLK,
        FUSE;

        String label() {
            return name().toLowerCase(Locale.ROOT).replace('_', '-');
        }
    }

    /// How removing an export treats its clients.
    enum RemoveMode {
        SAFE,
        HARD
    }

    /// Arguments of `block-export-add`.
    record Addition(
            ExportType type,
            String id,
            String nodeName,
            @Argument(otherwise = "false") boolean writable,
            @Argument(otherwise = "false") boolean writethrough,
            @Base NbdArguments nbd,
            @Base VhostUserArguments vhostUser,
            @Base FuseArguments fuse,

            @Argument("An iothread object. It does not affect which threads do the work.") @Nullable
            String iothread,

            @Argument(otherwise = "false") boolean fixedIothread) {}

    /// The arguments of `block-export-add` for NBD.
    record NbdArguments(
            @Nullable String name,
            @Nullable String description,
            @Nullable List<BitmapName> bitmaps,
            @Nullable Boolean allocationDepth) {}

    /// Arguments of `block-export-del`.
    record Removal(
            String id, @Argument(otherwise = "\"safe\"") RemoveMode mode) {}

    /// Arguments of `nbd-server-add`.
    record NbdAddition(
            String device,
            @Nullable String name,
            @Nullable String description,
            @Argument(otherwise = "false") boolean writable,
            @Nullable String bitmap) {}

    /// Arguments of `nbd-server-remove`.
    record NbdRemoval(
            String name, @Argument(otherwise = "\"safe\"") RemoveMode mode) {}

    public ExportCommands(Names names, NodeCommands nodes, UserObjects objects, ExportServer server) {
        this.nodes = nodes;

        this.names = names;
        this.graph = names.graph();
        this.table = names.exports();
        this.server = server;
        this.objects = objects;
    }

    public List<Command<?>> commands() {
        return List.of(
                Command.action("nbd-server-stop", Command.Nothing.class, _ -> server.stop()),
                Command.action("nbd-server-add", NbdAddition.class, this::add),
                Command.action(
                        "nbd-server-remove",
                        NbdRemoval.class,
                        asked -> table.remove(asked.name(), asked.mode() == RemoveMode.HARD)),
                Command.action("block-export-add", Addition.class, this::add),
                Command.action(
                        "block-export-del",
                        Removal.class,
                        asked -> table.remove(asked.id(), asked.mode() == RemoveMode.HARD)),
                Command.query("query-block-exports", _ -> exports()));
    }

    /// Returns whether the NBD server uses an object.
    public boolean usesObject(String object) {
        return server.mentions(object);
    }

    /// Removes the exports that were created by a device's name, because its medium is being
    /// removed.
    public void end(String device) throws IOException, InterruptedException {
        for (Map.Entry<String, String> export : devices.entrySet()) {
            if (export.getValue().equals(device) && table.find(export.getKey()) != null) {
                table.remove(export.getKey(), true);
            }
        }
    }

    private void add(NbdAddition asked) throws IOException, InterruptedException {
        String name = asked.name() == null ? asked.device() : asked.name();
        add(new Addition(
                ExportType.NBD,
                name,
                names.device(asked.device()).name(),
                asked.writable(),
                false,
                new NbdArguments(
                        name,
                        asked.description(),
                        asked.bitmap() == null ? List.of() : List.of(new BitmapName(null, asked.bitmap())),
                        false),
                new VhostUserArguments(null, null, null),
                new FuseArguments(null, null, null),
                null,
                false));
        devices.put(name, asked.device());
    }

    private void add(Addition asked) throws IOException, InterruptedException {
        requireAbsentUnless(ExportType.NBD, asked.type(), asked.nbd());
        requireAbsentUnless(ExportType.VHOST_USER_BLK, asked.type(), asked.vhostUser());
        requireAbsentUnless(ExportType.FUSE, asked.type(), asked.fuse());
        Node node = names.node(null, names.nodeNameOf(asked.nodeName()));
        if (asked.writable() && node.device().capabilities().readOnly()) {
            throw new QmpException("Block node is read-only");
        }
        if (asked.iothread() != null && !objects.has(asked.iothread())) {
            throw new QmpException("iothread \"%s\" not found".formatted(asked.iothread()));
        }
        if (asked.type() == ExportType.NBD) {
            server.checkFree(asked.id(), name(asked));
        }
        table.checkFree(asked.id());
        String user = "export '%s'".formatted(asked.id());
        HeapSpace.admit(table.size(), user);
        nodes.requireUsable(node, asked.writable(), user);
        Gate edge = graph.connect(
                node, user, Access.shared(!asked.writable()).servedBy(asked.fixedIothread() ? asked.iothread() : null));
        boolean added = false;
        try {
            nodes.switches().expectClient(node, asked.writable());
            if (asked.type() == ExportType.NBD) {
                addNbd(asked, node, edge);
            } else {
                addLocal(asked, edge);
            }
            devices.remove(asked.id());
            added = true;
        } finally {
            if (!added) {
                graph.disconnect(edge);
            }
        }
    }

    /// Rejects the arguments of another export type.
    private static void requireAbsentUnless(ExportType owner, ExportType type, Record arguments) throws QmpException {
        List<String> given = ArgumentRecord.given(arguments);
        if (owner != type && !given.isEmpty()) {
            throw new QmpException(
                    "Parameter '%s' is unexpected: it applies to type=%s".formatted(given.getFirst(), owner.label()));
        }
    }

    private void addLocal(Addition asked, Gate edge) throws IOException, InterruptedException {
        Export export = export(asked, edge);
        ExportTable.Entry entry = new ExportTable.Entry(asked.id(), asked.type().label(), edge, export);
        Endpoint endpoint = asked.type() == ExportType.FUSE
                ? FuseServer.mount(
                        export, new NodeSpace(graph, nodes, edge), asked.fuse().options(), () -> table.end(entry))
                : asked.vhostUser()
                        .listen(
                                (_, _) -> new NodeSession(graph, edge, export, asked.writethrough(), runId),
                                server::descriptor);
        try {
            table.add(entry, endpoint, List.of());
        } catch (QmpException e) {
            endpoint.close();
            throw e;
        }
    }

    private void addNbd(Addition asked, Node node, Gate edge) throws IOException {
        List<DirtyBitmap> used = new ArrayList<>();
        boolean added = false;
        try {
            Export export = export(asked, edge);
            for (BitmapName name : Objects.requireNonNullElse(asked.nbd().bitmaps(), List.<BitmapName>of())) {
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
            server.add(new ExportTable.Entry(asked.id(), ExportTable.NBD, edge, export), used);
            added = true;
        } finally {
            if (!added) {
                used.forEach(DirtyBitmap::release);
            }
        }
    }

    private static String name(Addition asked) {
        return Objects.requireNonNullElse(asked.nbd().name(), asked.nodeName());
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

    private Export export(Addition asked, Gate edge) {
        Node node = Objects.requireNonNull(graph.target(edge));
        String description =
                Objects.requireNonNullElse(asked.nbd().description(), WritePath.describeExport(graph, node));
        Gate filtered = node.filtered(edge);
        Gate root = asked.writethrough() ? new Gate(new WriteThroughDevice(filtered)) : filtered;
        Export export = new Export(name(asked), description, root);
        return Boolean.TRUE.equals(asked.nbd().allocationDepth())
                ? export.withContext(MetaContext.allocationDepth(root))
                : export;
    }

    private ArrayNode exports() {
        ArrayNode all = Json.array();
        for (ExportTable.Entry entry : table.entries()) {
            all.addObject()
                    .put("id", entry.id())
                    .put("type", entry.type())
                    .put("node-name", String.valueOf(graph.target(entry.edge())))
                    .put("shutting-down", entry.isEnding());
        }
        return all;
    }
}
