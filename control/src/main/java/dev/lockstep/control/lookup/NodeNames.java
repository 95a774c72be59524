package dev.lockstep.control.lookup;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.StoredNames;
import dev.lockstep.block.Urls;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.http.HttpDevice;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.QuorumEdge;
import dev.lockstep.block.quorum.QuorumDevice;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.ImageText;
import dev.lockstep.image.JsonOptions;
import dev.lockstep.image.NewOverlayImage.Below;
import dev.lockstep.image.switches.ImagePlace;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.InvalidPathException;
import java.nio.file.Path;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Function;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Derives the file name under which a node can be opened again with the same content.
///
/// That is a plain file name if the file and the node's format suffice, and otherwise `json:{...}`
/// with the options that affect the content, such as an offset or an overridden backing image. An
/// instance caches its results, so it serves one command on one thread.
@SuppressWarnings("InvalidBlockTag")
public final class NodeNames {
    /// Options that every driver takes. They do not affect the content.
    public static final Set<String> COMMON =
            Set.of("node-name", "read-only", "auto-read-only", "force-share", "discard", "detect-zeroes", "cache");

    private static final Set<String> HTTP_ACCESS =
            Set.of("username", "password-secret", "cookie", "cookie-secret", "sslverify", "cainfo");

    /// For drivers with tuning options, the options that do affect the content. For others all do.
    private static final Map<String, Set<String>> STRONG = Map.of(
            "file",
            Set.of(),
            "host_device",
            Set.of(),
            "qcow2",
            Set.of("encrypt", "load-snapshot"),
            "http",
            HTTP_ACCESS,
            "https",
            HTTP_ACCESS);

    /// Children that an image's metadata can name.
    private static final List<String> REFERENCED = List.of("backing", "data-file");

    /// Filters that Lockstep inserts itself and that no options can open.
    private static final Set<String> INTERNAL = Set.of("probed", "write-through", "mirror_top", "commit_top");

    /// Drivers whose content is lost when the node closes.
    private static final Set<String> VOLATILE = Set.of("memory", "snapshot", "snapshot-access", "concat");

    /// Filters whose result is wrong if their child's content changes without a write.
    private static final Set<String> WATCHING = Set.of("repagent", "mirror_top", "copy-before-write");

    /// A longer name is truncated, as in QEMU.
    private static final int LENGTH_MAX = 4095;

    /// Options that are nested more deeply cannot be opened, and exceed [#LENGTH_MAX].
    private static final int DEPTH_MAX = 64;

    private final Graph graph;
    private final Function<Node, Options> options;
    private final boolean comparesFormats;
    private final Map<Node, String> plainNames = new HashMap<>();
    private final Map<Node, String> reported = new HashMap<>();

    /// Creates a resolver for one command.
    ///
    /// @param options returns the options with which a node was opened, or none if they are unknown
    /// @param comparesFormats whether a backing file that is open in another format than the recorded one counts as
    ///     overridden. QEMU's queries ignore this, and so do ours; a name that is recorded must not
    public NodeNames(Graph graph, Function<Node, Options> options, boolean comparesFormats) {
        this.comparesFormats = comparesFormats;
        this.graph = graph;
        this.options = options;
    }

    public static boolean isFilter(Node node) {
        return Drivers.isFilter(node.driver());
    }

    /// The backing image of an image, or the child of a filter; null if there is none.
    public static @Nullable Node below(Graph graph, Node node) {
        Gate edge = node.children().get(isFilter(node) ? "file" : "backing");
        return edge == null ? null : graph.target(edge);
    }

    /// The first node at or below this one that is not a filter. A view of a backup's old data does not count as one.
    public static Node belowFilters(Graph graph, Node node) {
        Node below = isFilter(node) && !node.driver().equals("snapshot-access") ? below(graph, node) : null;
        return below == null ? node : belowFilters(graph, below);
    }

    /// The name that queries report.
    public String of(Node node) {
        return reported.computeIfAbsent(node, this::report);
    }

    private String report(Node node) {
        if (!isFilter(node) && !node.filename().isEmpty() && isOfPair(node)) {
            return node.filename();
        }
        boolean hidesFormat =
                node.driver().equals("raw") && !shown(node).children().isEmpty();
        String plain = isFilter(node) || hidesFormat ? "" : plain(node);
        if (!plain.isEmpty()) {
            return isLocal(storage(node)) && ImageName.hasProtocol(plain) ? "./" + plain : Urls.redact(plain);
        }
        Options tree = describe(node, false, 0);
        if (tree.values().size() == 1 && node.driver().startsWith("null-")) {
            return node.driver() + "://";
        }
        String name = "json:" + Urls.redact(JsonOptions.text(tree));
        return name.length() > LENGTH_MAX ? name.substring(0, LENGTH_MAX - 3) + "..." : name;
    }

    /// The name and format that an overlay records for a node. The name is valid in any directory.
    ///
    /// @throws BlockException if no name can open the node's content
    public Below asBacking(Node node) throws BlockException {
        requirePersistent(node);
        String plain = plain(node);
        String name = plain.isEmpty() ? "json:" + JsonOptions.text(describeAsImage(node)) : absolute(storage(node));
        return new Below(StoredNames.of(name), format(shown(node).driver()));
    }

    /// Like [#asBacking], but keeps a relative name if that is also valid relative to `overlay`.
    public Below asBackingOf(Node overlay, Node node) throws BlockException {
        Below absolute = asBacking(node);
        String plain = plain(node);
        boolean valid = !plain.isEmpty()
                && !overlay.filename().isEmpty()
                && !ImageName.hasProtocol(plain)
                && isSameFile(ImageName.relativeTo(overlay.filename(), plain), plain);
        return valid ? new Below(plain, absolute.format()) : absolute;
    }

    /// The name that an image records for a node as its external data file.
    public String asDataFile(Node node) {
        return shown(node).children().isEmpty() && !plain(node).isEmpty()
                ? plain(node)
                : "json:" + JsonOptions.text(describeAsImage(node));
    }

    /// The options that open a node's content as the child of another, in any directory.
    public Options asChild(Node node) {
        return describe(node, true, 0);
    }

    /// Returns a value that is equal for nodes whose options give them the same content.
    public Option contentOf(Node node) {
        return asTexts(describeAsImage(node));
    }

    /// Describes the content of each disk that a filter watches, by the filter's name.
    public Map<String, String> ofWatchedDisks() {
        Map<String, String> disks = new HashMap<>();
        graph.nodes().stream()
                .filter(node -> WATCHING.contains(node.driver()))
                .forEach(node -> disks.put(node.name(), JsonOptions.text(describeAsImage(node))));
        return disks;
    }

    /// Fails if a watched disk now has other content than [#ofWatchedDisks] found earlier.
    public void requireUnchanged(Map<String, String> before) throws BlockException {
        for (Map.Entry<String, String> now : ofWatchedDisks().entrySet()) {
            if (!now.getValue().equals(before.getOrDefault(now.getKey(), now.getValue()))) {
                throw new BlockException(
                        Kind.DENIED,
                        ("Cannot reopen: the data below node '%s' would change without a write, and that node must see"
                                        + " every change. End its job or replication first")
                                .formatted(now.getKey()));
            }
        }
    }

    private void requirePersistent(Node top) throws BlockException {
        Deque<Node> open = new ArrayDeque<>(List.of(top));
        while (!open.isEmpty()) {
            Node node = shown(open.remove());
            boolean descriptor =
                    new Option.Text("fd").equals(options.apply(node).find("server.type"));
            if (VOLATILE.contains(node.driver()) || isOfPair(node) || descriptor) {
                throw new BlockException(
                        Kind.INVALID,
                        ("Cannot record node '%s' as a backing file: no file name can open the '%s' node '%s' again."
                                        + " Create the overlay first and use mode=existing, or pass 'backing-file' to the job")
                                .formatted(top.name(), node.driver(), node.name()));
            }
            if (plain(node).isEmpty()) {
                node.children().keySet().forEach(role -> open.add(required(node, role)));
            }
        }
    }

    /// Whether a node is a replicated pair's view of its buffers or of its peer.
    private boolean isOfPair(Node node) {
        return (node.driver().equals("replication") && node.children().containsKey("backing"))
                || (node.driver().equals("nbd") && options.apply(node).isEmpty());
    }

    /// The file name that, opened with the node's format, has the node's content; empty if none does.
    private String plain(Node node) {
        Node image = shown(node);
        String known = plainNames.get(image);
        if (known == null) {
            known = isPlain(image) ? storage(image).filename() : "";
            plainNames.put(image, known);
        }
        return known;
    }

    private boolean isPlain(Node image) {
        if (!strongOptions(image).without("filename").isEmpty()) {
            return false;
        }
        Node file = child(image, "file");
        return image.children().isEmpty()
                || (Formats.isFormat(image.driver())
                        && file != null
                        && shown(file).children().isEmpty()
                        && !plain(file).isEmpty()
                        && !image.children().containsKey("extents")
                        && !isOverridden(image, "backing")
                        && !isOverridden(image, "data-file"));
    }

    /// Whether a child differs from the one that the image's metadata names.
    private boolean isOverridden(Node image, String role) {
        Node.Reference recorded = image.reference(role);
        Node child = child(image, role);
        if (recorded == null || child == null) {
            return recorded != null || child != null;
        }
        String format = format(shown(child).driver());
        if (comparesFormats
                && !recorded.name().startsWith("json:")
                && !recorded.format().isEmpty()
                && !format(recorded.format()).equals(format)) {
            return true;
        }
        String plain = plain(child);
        if (!ImageName.hasProtocol(recorded.name())) {
            return plain.isEmpty() || !(isSameFile(recorded.name(), plain) || wasMoved(child, recorded.name()));
        }
        try {
            Options tree = ImageText.parse(recorded.name());
            return !recorded.name().equals(plain)
                    && !asTexts(tree.find("driver") == null ? tree.with("driver", format) : tree)
                            .equals(asTexts(describeAsImage(child)));
        } catch (IllegalArgumentException _) {
            return true;
        }
    }

    /// Whether a node's file was renamed, presumably to the name that its overlay now records.
    private boolean wasMoved(Node node, String recorded) {
        Node file = storage(node);
        return isLocal(file) && !new File(file.filename()).exists() && new File(recorded).exists();
    }

    /// Describes a node without its filters, with a format at the top as a backing file needs it.
    public Options describeAsImage(Node node) {
        Options tree = describe(node, true, 0);
        String driver = shown(node).driver();
        return format(driver).equals(driver) && !shown(node).children().isEmpty()
                ? tree
                : Options.EMPTY.with("driver", "raw").with("file", tree);
    }

    /// @param lasting whether to leave out all filters and make paths absolute
    private Options describe(Node top, boolean lasting, int depth) {
        Node node = lasting || isInternal(top) ? shown(top) : top;
        if (depth == DEPTH_MAX) {
            return Options.EMPTY.with("driver", "...");
        }
        boolean leaf = node.children().isEmpty();
        Options tree = strongOptions(node).with("driver", leaf && node.driver().equals("raw") ? "file" : node.driver());
        if (leaf && !node.filename().isEmpty()) {
            tree = tree.with(
                    node.bare() instanceof HttpDevice ? "url" : "filename", lasting ? absolute(node) : node.filename());
        }
        if (node.bare() instanceof QuorumDevice quorum && quorum.isReshaped()) {
            tree = tree.with("vote-threshold", new Option.Whole(quorum.options().threshold()));
        }
        List<Option> copies = new ArrayList<>();
        String pending = node.bare() instanceof QuorumDevice quorum ? QuorumEdge.pendingRole(quorum) : "";
        for (String role : node.children().keySet()) {
            if (role.equals(pending)) {
                continue;
            }
            if (role.startsWith("children.")) {
                Node copy = required(node, role);
                // Without its replication node, the secondary's disk would become an ordinary child.
                if (!lasting
                        || !new Option.Text("primary")
                                .equals(options.apply(copy).find("mode"))) {
                    copies.add(describe(copy, lasting, depth + 1));
                }
            } else if (!role.startsWith("extents.") && (!REFERENCED.contains(role) || isOverridden(node, role))) {
                tree = tree.with(role, describe(required(node, role), lasting, depth + 1));
            }
        }
        if (node.bare() instanceof QuorumDevice quorum) {
            if (lasting && tree.find("state") instanceof Option.Text(String state) && !state.matches("on|off")) {
                tree = tree.with("state", Path.of(state).toAbsolutePath().toString());
            }
            for (QuorumEdge edge : QuorumEdge.of(quorum)) {
                Options missing = edge.options();
                if (missing != null
                        && !node.children().containsKey(edge.role())
                        && !edge.role().equals(pending)) {
                    copies.add(lasting ? withAbsolutePath(missing) : missing);
                }
            }
        }
        if (node.reference("backing") != null && child(node, "backing") == null) {
            tree = tree.with("backing", new Option.Nothing());
        }
        return copies.isEmpty() ? tree : tree.with("children", new Option.Items(copies));
    }

    private static Options withAbsolutePath(Options image) {
        if (image.find("file") instanceof Options file) {
            return image.with("file", withAbsolutePath(file));
        }
        return image.find("filename") instanceof Option.Text(String name) && !ImageName.hasProtocol(name)
                ? image.with("filename", Path.of(name).toAbsolutePath().toString())
                : image;
    }

    /// The options that affect a node's content, without its driver and children.
    private Options strongOptions(Node node) {
        Map<String, Option> strong = new LinkedHashMap<>(options.apply(node).values());
        strong.keySet().retainAll(STRONG.getOrDefault(node.driver(), strong.keySet()));
        strong.keySet().removeAll(COMMON);
        strong.keySet().removeAll(node.children().keySet());
        strong.keySet().removeAll(Set.of("driver", "backing", "data-file", "extents", "children"));
        if (node.driver().equals("raw")) {
            // With a size, `offset=0` distinguishes a window from a disk that has its file to itself.
            if (ImagePlace.text(options.apply(node), "size").matches("0?")) {
                strong.values().removeAll(List.of(new Option.Whole(0), new Option.Text("0")));
            }
            // The node may have been resized since it was opened.
            strong.computeIfPresent(
                    "size", (_, _) -> new Option.Whole(node.device().size()));
        }
        return new Options(strong);
    }

    /// The first node at or below `top` that does not simply show its child's content.
    private Node shown(Node top) {
        Node node = top;
        while (isFilter(node)
                || isInternal(node)
                || (node.driver().equals("replication") && !isOfPair(node))
                || (node.driver().equals("raw")
                        && !node.children().isEmpty()
                        && strongOptions(node).isEmpty())) {
            Node current = node;
            Node next = Stream.of("file", "image", "test")
                    .flatMap(role -> Stream.ofNullable(child(current, role)))
                    .findFirst()
                    .orElse(null);
            if (next == null) {
                break;
            }
            node = next;
        }
        return node;
    }

    /// A pair's primary calls itself a quorum, and has its local disk as `file`.
    private static boolean isInternal(Node node) {
        return INTERNAL.contains(node.driver())
                || (node.driver().equals("quorum") && node.children().containsKey("file"));
    }

    /// The node that holds the bytes of an image with a plain name.
    private Node storage(Node node) {
        Node file = child(shown(node), "file");
        return shown(file == null ? node : file);
    }

    private @Nullable Node child(Node node, String role) {
        Gate edge = node.children().get(role);
        return edge == null ? null : graph.target(edge);
    }

    /// A child that is in the node's map. One that a concurrent change has just closed is a node without content.
    private Node required(Node node, String role) {
        Node child = child(node, role);
        return child != null ? child : new Node(role, "memory", "", node.device(), Map.of());
    }

    private static String format(String driver) {
        return Formats.isFormat(driver) ? driver : "raw";
    }

    private static boolean isLocal(Node leaf) {
        return leaf.bare() instanceof FileDevice;
    }

    private static String absolute(Node leaf) {
        return isLocal(leaf) ? Path.of(leaf.filename()).toAbsolutePath().toString() : leaf.filename();
    }

    /// Compares the names first, so that a query seldom touches a file system that may hang.
    private static boolean isSameFile(String one, String other) {
        try {
            return Files.isSameFile(
                    Path.of(one).toAbsolutePath(), Path.of(other).toAbsolutePath());
        } catch (IOException | InvalidPathException _) {
            return false;
        }
    }

    /// Converts every value to text, since `512` and `"512"` are the same option.
    private static Option asTexts(Option option) {
        return switch (option) {
            case Options tree ->
                new Options(tree.values().entrySet().stream()
                        .collect(Collectors.toMap(Map.Entry::getKey, each -> asTexts(each.getValue()))));
            case Option.Items(var items) ->
                new Option.Items(items.stream().map(NodeNames::asTexts).toList());
            case Option.Whole(long number) -> new Option.Text(Long.toString(number));
            case Option.Bool bool -> new Option.Text(bool.value() ? "on" : "off");
            case Option.Text _, Option.Nothing _ -> option;
        };
    }
}
