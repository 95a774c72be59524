package dev.lockstep.image;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.filter.writethrough.WriteThroughDevice;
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
import java.io.IOException;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// A disk that a person named, open: the nodes of a graph, the image's own and what was put above
/// it. It is how every command opens a disk.
///
/// ```java
/// Registry drivers = Drivers.all();
/// ImageSpec spec = new ImageSpec("disk.qcow2", null, false);
/// try (OpenImage image = OpenImage.open(spec, Inherited.NOTHING.withReadOnly(true), drivers)) {
///     Gate disk = image.connect(true);
///     ... disk.read(...), image.image().driver(), image.graph() ...
/// }
/// ```
public final class OpenImage implements AutoCloseable, BitmapBridge {
    /// What a guest writes together mostly lies together; QEMU's default for its own overlays.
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

    /// Opens a disk: any format, with whatever files and servers the format or the options name.
    ///
    /// @param spec what its user said
    /// @param defaults how it is opened, as far as its user did not say
    /// @param drivers [Drivers#all]
    /// @throws IllegalArgumentException with one sentence if what the user said makes no sense
    /// @throws BlockException with one sentence if it cannot be opened; nothing stays open then
    public static OpenImage open(ImageSpec spec, Inherited defaults, Registry drivers) throws BlockException {
        return open(spec.tree(), defaults, drivers);
    }

    /// Opens a disk whose options are known.
    ///
    /// @throws BlockException with one sentence if it cannot be opened; nothing stays open then
    public static OpenImage open(Options tree, Inherited defaults, Registry drivers) throws BlockException {
        return open(new Graph(), tree, defaults, drivers);
    }

    /// The same among the nodes of a graph that may have others.
    public static OpenImage open(Graph graph, Options tree, Inherited defaults, Registry drivers)
            throws BlockException {
        return new OpenImage(graph, tree, defaults, drivers);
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
        layers.push(opened);
    }

    /// The graph that it is in.
    public Graph graph() {
        return graph;
    }

    /// The image's own node. Its driver is its format, or `file` and the like for a raw image whose
    /// format was named.
    public Node image() {
        return image;
    }

    /// With which options each of its nodes could be opened as it is, in a graph where nothing is
    /// said of defaults.
    public Map<Node, Options> options() {
        Options defaulted = Options.EMPTY
                .with("read-only", defaults.readOnly() ? "on" : "off")
                .with("discard", defaults.unmap() ? "unmap" : "ignore")
                .with("detect-zeroes", defaults.detectZeroes().name().toLowerCase(Locale.ROOT))
                .with("cache.direct", defaults.direct() ? "on" : "off")
                .with("cache.no-flush", defaults.noFlush() ? "on" : "off");
        for (Map.Entry<String, Option> said : tree.values().entrySet()) {
            defaulted = defaulted.with(said.getKey(), said.getValue());
        }
        Map<Node, Options> all = new HashMap<>(opened.options());
        all.put(image, defaulted);
        return all;
    }

    /// Whether its format was looked for, and nothing but raw found.
    public boolean isGuessedRaw() {
        return tree.find("driver") == null && image().driver().equals("raw");
    }

    /// Tells the user which files were guessed to be raw and can be written to, in words of QEMU's
    /// that scripts look for.
    public void warnOfGuesses() {
        guessedRaw.forEach(OpenImage::warn);
    }

    /// The same for what was opened otherwise.
    public static void warnOfGuesses(Opened opened) {
        opened.guessedRaw().forEach(OpenImage::warn);
    }

    private static void warn(String file) {
        System.err.print("""
            WARNING: Image format was not specified for '%s' and probing guessed raw.
                     Automatically detecting the format is dangerous for raw images,\
             write operations on block 0 will be restricted.
                     Specify the 'raw' format explicitly to remove the restrictions.
            """.formatted(file));
    }

    /// Leaves its nodes to the graph, whose owner closes them: closing this only ends the edges
    /// that [#connect] makes from now on.
    public void leaveToGraph() {
        for (AutoCloseable layer : layers) {
            if (layer instanceof Opened opened) {
                opened.leaveToGraph();
            }
        }
        layers.clear();
    }

    /// A dirty bitmap of the image, or of the next one below it that has one of this name.
    ///
    /// @throws BlockException if there is none
    @Override
    public DirtyBitmap bitmap(String name) throws BlockException {
        DirtyBitmap found = bitmap(graph, image(), name);
        if (found != null) {
            return found;
        }
        throw new BlockException(
                Kind.INVALID,
                "neither %s nor an image below it has a bitmap '%s'"
                        .formatted(image().device().description(), name));
    }

    /// A dirty bitmap of an image in a graph, or of the next one below it that has one of this
    /// name; null if there is none.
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

    /// The image's device of a kind, looked for below filters; null if it is of another.
    public <T> @Nullable T find(Class<T> kind) {
        Node node = image;
        while (node != null && !kind.isInstance(node.bare())) {
            Map<String, Gate> children = node.children();
            Gate below = Drivers.isFilter(node.driver()) ? children.getOrDefault("file", children.get("image")) : null;
            node = below == null ? null : graph.target(below);
        }
        return node == null ? null : kind.cast(node.bare());
    }

    /// Puts a device on top that the registry knows; its `file` is what has been on top.
    public void cover(Options tree) throws BlockException {
        Opened opened = registry.open(graph, tree.with("file", top.name()), defaults);
        layers.push(opened);
        top = opened.root();
    }

    /// Puts an overlay on top that takes all writes, in files that go with the process.
    public void snapshot(BufferStore store) throws BlockException {
        Gate backing = graph.connect(top, true);
        BlockDevice changes;
        try {
            changes = store.create("snapshot", backing.size());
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

    /// Makes every write durable before it is answered.
    public void writeThrough() throws BlockException {
        Gate edge = graph.connect(top, false);
        addNode("write-through", new WriteThroughDevice(edge), edge);
    }

    /// The edge that clients go through.
    public Gate connect(boolean readOnly) {
        Gate root = graph.connect(top, readOnly);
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

    /// Flushes and closes everything, from the top down, whatever fails.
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
