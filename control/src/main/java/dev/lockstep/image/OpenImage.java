package dev.lockstep.image;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Located;
import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.filter.writethrough.WriteThroughDevice;
import dev.lockstep.block.graph.ClientWrites;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Opened;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.Registry;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.BufferStore;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.block.quorum.QuorumDevice;
import java.io.Flushable;
import java.io.IOException;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import org.jspecify.annotations.Nullable;

/// An open image: its own nodes, and the filters that a command has added above them. Every command
/// opens disks through this class.
///
/// ```java
/// Registry drivers = Drivers.all();
/// ImageSpec spec = new ImageSpec("disk.qcow2", null, false);
/// try (OpenImage image = OpenImage.open(spec, Inherited.NOTHING.withReadOnly(true), drivers)) {
///     Gate disk = image.connect(true);
///     ... disk.read(...), image.image().driver(), image.graph() ...
/// }
/// ```
public final class OpenImage implements AutoCloseable {
    /// The cluster size of a temporary snapshot, which is QEMU's default.
    private static final int SNAPSHOT_CLUSTER_BYTES = 64 << 10;

    private final Graph graph;
    private final Registry registry;
    private final Options tree;
    private final Inherited defaults;
    private final Opened opened;
    private final Node image;
    private Node top;
    private final List<String> guessedRaw;
    private final Deque<AutoCloseable> layers = new ArrayDeque<>();
    private final Map<Node, Options> coverOptions = new HashMap<>();
    private final List<Gate> roots = new CopyOnWriteArrayList<>();

    /// Opens an image of any format, with all the files and servers that it or its options name.
    ///
    /// @param spec the user's specification
    /// @param defaults the settings that the user did not specify
    /// @param drivers usually [Drivers#all]
    /// @throws IllegalArgumentException if the specification is invalid
    /// @throws BlockException if the image cannot be opened; nothing stays open
    public static OpenImage open(ImageSpec spec, Inherited defaults, Registry drivers) throws BlockException {
        return open(spec.tree(), defaults, drivers);
    }

    /// Opens an image from an options tree.
    ///
    /// @throws BlockException if it cannot be opened; nothing stays open
    public static OpenImage open(Options tree, Inherited defaults, Registry drivers) throws BlockException {
        return open(new Graph(), tree, defaults, drivers);
    }

    /// Opens an image from an options tree in an existing graph.
    public static OpenImage open(Graph graph, Options tree, Inherited defaults, Registry drivers)
            throws BlockException {
        QuorumTree.requireOneLayout(tree, defaults, drivers);
        OpenImage image = new OpenImage(graph, tree, defaults, drivers);
        try {
            QuorumNotes.of(graph, image.image)
                    .check(!image.image.device().capabilities().readOnly());
            if (tree.find("backing") == null) {
                TemplateExtension.requireWholeBacking(image.image);
            }
        } catch (BlockException e) {
            try {
                image.close();
            } catch (IOException closing) {
                e.addSuppressed(closing);
            }
            throw e;
        }
        return image;
    }

    private OpenImage(Graph graph, Options tree, Inherited defaults, Registry registry) throws BlockException {
        this.graph = graph;
        this.defaults = defaults;
        this.registry = registry;
        this.tree = tree;
        this.opened = registry.open(graph, tree, defaults);
        this.image = opened.root();
        this.top = image;
        this.guessedRaw = opened.guessedRaw();
        for (Node node : opened.options().keySet()) {
            // Without flushes, only its close shows that a child has lost writes.
            if (defaults.noFlush() && node.bare() instanceof QuorumDevice quorum) {
                layers.push(quorum::requireChildrenClosed);
            }
        }
        layers.push(opened);
    }

    /// Returns the graph that contains the image.
    public Graph graph() {
        return graph;
    }

    /// Returns the image's own node. Its driver is the format, or the protocol for an image that
    /// was specified as raw.
    public Node image() {
        return image;
    }

    /// Returns the options with which each node could be reopened, with all defaults made explicit.
    public Map<Node, Options> options() {
        Options defaulted = Options.EMPTY
                .with("read-only", defaults.readOnly() ? "on" : "off")
                .with("discard", defaults.unmap() ? "unmap" : "ignore")
                .with("detect-zeroes", defaults.detectZeroes().name().toLowerCase(Locale.ROOT))
                .with("cache.direct", defaults.direct() ? "on" : "off")
                .with("cache.no-flush", defaults.noFlush() ? "on" : "off");
        for (Map.Entry<String, Option> option : tree.values().entrySet()) {
            defaulted = defaulted.with(option.getKey(), option.getValue());
        }
        Map<Node, Options> all = new HashMap<>(opened.options());
        all.putAll(coverOptions);
        all.put(image, defaulted);
        return all;
    }

    /// Returns whether the format was probed as raw.
    public boolean isGuessedRaw() {
        return tree.find("driver") == null && image().driver().equals("raw");
    }

    /// Prints QEMU's warning for each writable file that was probed as raw. Scripts match its
    /// wording.
    public void warnOfGuesses() {
        guessedRaw.forEach(OpenImage::warn);
    }

    /// Prints the warnings about probed raw files for nodes that were opened elsewhere.
    public static void warnOfGuesses(Opened opened) {
        opened.guessedRaw().forEach(OpenImage::warn);
    }

    private static void warn(String file) {
        System.err.printf("""
            WARNING: Image format was not specified for '%s' and probing guessed raw.
                     Automatically detecting the format is dangerous for raw images,\
             write operations on block 0 will be restricted.
                     Specify the 'raw' format explicitly to remove the restrictions.
            """, file);
    }

    /// Transfers the nodes to the graph, whose owner closes them. [#close] then only disconnects
    /// the edges that [#connect] creates from now on.
    public void leaveToGraph() {
        for (AutoCloseable layer : layers) {
            if (layer instanceof Opened opened) {
                opened.leaveToGraph();
            }
        }
        layers.clear();
    }

    /// Returns an edge to the top node, and makes each node close with its last user. [#close] then does nothing.
    public Gate leaveToEdge(boolean readOnly) {
        Gate root = graph.connect(top, readOnly);
        leaveToGraph();
        graph.leaveToUsers(image);
        graph.leaveToUsers(top);
        return root;
    }

    /// Returns the first dirty bitmap with this name in the backing chain.
    ///
    /// @throws BlockException if there is none
    public DirtyBitmap bitmap(String name) throws BlockException {
        DirtyBitmap found = bitmap(graph, image(), name);
        if (found != null) {
            return found;
        }
        throw new BlockException(
                Kind.INVALID,
                "neither %s nor its backing files have a bitmap '%s'"
                        .formatted(image().device().description(), name));
    }

    /// Returns the first dirty bitmap with this name in the backing chain of a node, or null.
    public static @Nullable DirtyBitmap bitmap(Graph graph, Node top, String name) throws BlockException {
        Node node = top;
        while (node != null) {
            DirtyBitmap found = node.bitmaps().find(name);
            if (found != null) {
                return found;
            }
            Gate backing = node.children().get("backing");
            node = backing == null ? null : graph.target(backing);
        }
        return null;
    }

    /// Fails with `CORRUPT` unless the files of an image and of its backing images contain all the data that their
    /// tables refer to.
    ///
    /// @param bytes the length of the start of the disk that is checked
    public static void requireComplete(Graph graph, Node top, long bytes) throws BlockException {
        for (Node layer = top; layer != null; ) {
            if (layer.bare() instanceof Located located && !layer.driver().equals("raw")) {
                located.requireComplete(Math.min(bytes, layer.bare().size()));
            }
            Gate backing = layer.children().get("backing");
            layer = backing == null ? null : graph.target(backing);
        }
    }

    /// Returns the image's device if it has this type, looking through filters; otherwise null.
    public <T> @Nullable T find(Class<T> kind) {
        Node node = image;
        while (node != null && !kind.isInstance(node.bare())) {
            Map<String, Gate> children = node.children();
            Gate below = Drivers.isFilter(node.driver()) ? children.getOrDefault("file", children.get("image")) : null;
            node = below == null ? null : graph.target(below);
        }
        return node == null ? null : kind.cast(node.bare());
    }

    /// Opens a node on top of the image, with the present top node as its `file`.
    public void cover(Options tree) throws BlockException {
        Opened opened = registry.open(graph, tree.with("file", top.name()), defaults);
        layers.push(opened);
        coverOptions.putAll(opened.options());
        top = opened.root();
    }

    /// Adds a temporary overlay that receives all writes. Its files are deleted when the process
    /// exits.
    public void snapshot(BufferStore store) throws BlockException {
        Gate backing = graph.connect(top, true);
        BlockDevice changes;
        try {
            changes = store.encryptedLike(top).create("snapshot", backing.size());
        } catch (BlockException e) {
            graph.disconnect(backing);
            throw e;
        }
        addNode(
                "snapshot",
                new BufferOverlay(
                        "snapshot of " + backing.description(),
                        backing,
                        changes,
                        SNAPSHOT_CLUSTER_BYTES,
                        ByteBudget.unlimited()),
                backing);
    }

    /// Makes every write durable before it completes.
    public void writeThrough() throws BlockException {
        Gate edge = graph.connect(top, false);
        addNode("write-through", new WriteThroughDevice(edge), edge);
    }

    /// Returns a new gate to the top node.
    public Gate connect(boolean readOnly) {
        Gate root = graph.connect(top, readOnly);
        roots.add(root);
        layers.push(() -> {
            try {
                if (!root.capabilities().readOnly()) {
                    root.flush();
                }
            } finally {
                graph.disconnect(root);
            }
        });
        return root;
    }

    /// Lifts the I/O limits, and lists the disks for a [dev.lockstep.block.Shutdown]. Thread-safe.
    public Map<String, Flushable> prepareStop() {
        return ClientWrites.prepareStop(graph, roots);
    }

    /// Flushes and closes all nodes from the top down, continuing after failures.
    @Override
    public void close() throws IOException {
        IOException failure = null;
        while (!layers.isEmpty()) {
            try {
                layers.pop().close();
            } catch (Exception e) {
                IOException told = e instanceof IOException io ? io : new IOException(e);
                if (failure == null) {
                    failure = told;
                } else {
                    failure.addSuppressed(told);
                }
            }
        }
        if (failure != null) {
            throw failure;
        }
    }

    private void addNode(String driver, BlockDevice device, Gate below) throws BlockException {
        Node node = new Node(graph.freshName(), driver, top.filename(), device, Map.of("file", below));
        graph.add(node);
        layers.push(() -> graph.remove(node));
        top = node;
    }
}
