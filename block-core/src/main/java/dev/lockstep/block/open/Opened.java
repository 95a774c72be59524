package dev.lockstep.block.open;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.HeapSpace;
import dev.lockstep.block.filter.detectzeroes.DetectZeroesDevice;
import dev.lockstep.block.filter.probe.ImageFormat;
import dev.lockstep.block.filter.probe.ProbedDevice;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Inherited.DetectZeroes;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The nodes that were opened from one options tree.
///
/// [#close] removes them from the graph and closes them, starting at the root. Their users must
/// have disconnected. Nodes that the tree only referred to stay open.
public final class Opened implements AutoCloseable {
    /// The formats that cannot store dirty bitmaps, which are then kept in a file next to the
    /// image.
    private static final Set<String> SIDECAR_BITMAP_FORMATS = Set.of("raw", "luks", "qed", "overlay");

    private final Graph graph;
    private final Set<String> drivers;

    /// Children before their parents; the root is the last.
    private final List<Node> nodes = new ArrayList<>();

    private final Map<Node, Options> options = new HashMap<>();

    private final List<String> guessedRaw = new ArrayList<>();
    private @Nullable BlockException lastWrapped;

    private Opened(Graph graph, Set<String> drivers) {
        this.graph = graph;
        this.drivers = drivers;
    }

    /// Opens a tree that is not an image of its own.
    static Opened openChild(Graph graph, Set<String> drivers, Plan plan) throws BlockException {
        return open(graph, drivers, plan, false);
    }

    static Opened open(Graph graph, Set<String> drivers, Plan plan) throws BlockException {
        return open(graph, drivers, plan, true);
    }

    private static Opened open(Graph graph, Set<String> drivers, Plan plan, boolean isImage) throws BlockException {
        Opened opened = new Opened(graph, drivers);
        try {
            Node root = opened.add(plan);
            if (isImage && root.driver().equals("file") && root.name().startsWith("#")) {
                // A raw image that was opened by name has only a file node.
                root.keepBitmaps();
            }
            return opened;
        } catch (BlockException e) {
            try {
                opened.close();
            } catch (BlockException second) {
                e.addSuppressed(second);
            }
            throw e;
        }
    }

    /// Returns the top node.
    public Node root() {
        return nodes.getLast();
    }

    Graph graph() {
        return graph;
    }

    /// Returns the options with which each node could be opened alone, including those that came
    /// from its parent's image.
    public Map<Node, Options> options() {
        return Collections.unmodifiableMap(options);
    }

    /// Returns the writable files whose format was probed as raw. Writes that would make them look
    /// like another format are rejected, and the user should be warned.
    public List<String> guessedRaw() {
        return List.copyOf(guessedRaw);
    }

    /// Transfers the nodes to the graph, so that [#close] does nothing. The root stays until it is
    /// removed; the other nodes close with their last user.
    public void leaveToGraph() {
        nodes.stream().filter(node -> !node.equals(root())).forEach(graph::leaveToUsers);
        // The options also list the children of quorums.
        graph.followUsers(Stream.concat(nodes.stream(), options.keySet().stream())
                .filter(graph::contains)
                .toList());
        nodes.clear();
    }

    /// Makes all nodes close with their last user, and returns their options.
    Map<Node, Options> leaveToUsers() {
        nodes.forEach(graph::leaveToUsers);
        nodes.clear();
        return options();
    }

    /// Continues after a node fails to close, so that no file stays open below it. Nodes in use
    /// remain.
    @Override
    public void close() throws BlockException {
        BlockException failure = null;
        while (!nodes.isEmpty()) {
            try {
                graph.remove(nodes.getLast());
            } catch (BlockException e) {
                failure = failure == null ? e : failure;
                if (graph.contains(nodes.getLast())) {
                    break;
                }
            }
            nodes.removeLast();
        }
        if (failure != null) {
            throw failure;
        }
    }

    /// Opens a child that an image names, and connects an edge to it.
    ///
    /// @param isImage whether the child is an image, even if it is only a file node
    Gate connect(Plan plan, Access access, boolean isImage) throws BlockException {
        Node child = add(plan);
        if (isImage && child.driver().equals("file")) {
            child.keepBitmaps();
        }
        return graph.connect(child, "the image above it", "child", access);
    }

    /// Adds the parent's context to the failure of a child. Only the direct parent adds it.
    BlockException withContext(BlockException cause, String what) {
        if (cause.equals(lastWrapped)) {
            return cause;
        }
        BlockException wrapped = new BlockException(cause.kind(), what + ": " + cause.getMessage(), cause);
        lastWrapped = wrapped;
        return wrapped;
    }

    private Node add(Plan plan) throws BlockException {
        return switch (plan) {
            case Plan.Known known -> noted(addKnown(known), known.options());
            case Plan.Guessed guessed -> noted(addGuessed(guessed), guessed.options());
            case Plan.OrReadOnly either -> addOrReadOnly(either);
        };
    }

    private Node addOrReadOnly(Plan.OrReadOnly plan) throws BlockException {
        int nodesBefore = nodes.size();
        int guessesBefore = guessedRaw.size();
        try {
            return add(plan.writable());
        } catch (BlockException e) {
            if (e.kind() != Kind.READ_ONLY && e.kind() != Kind.DENIED) {
                throw e;
            }
            while (nodes.size() > nodesBefore) {
                graph.remove(nodes.getLast());
                options.remove(nodes.removeLast());
            }
            guessedRaw.subList(guessesBefore, guessedRaw.size()).clear();
            return add(plan.readOnly().read());
        }
    }

    private Node noted(Node node, Options with) {
        options.put(node, with);
        return node;
    }

    private Node addKnown(Plan.Known plan) throws BlockException {
        if (!graph.isChangedByCaller()) {
            // A reopen has freed what it takes, and its rollback must not fail.
            HeapSpace.admit(graph.size(), "another image or node");
        }
        Map<String, Gate> gates = new LinkedHashMap<>();
        boolean added = false;
        int below = -1;
        try {
            for (Edge edge : plan.edges()) {
                below = below < 0 && edge.role().equals("backing") ? nodes.size() : below;
                String user = plan.name().isEmpty()
                        ? "a new %s node".formatted(plan.driver())
                        : "node '%s'".formatted(plan.name());
                Node target = target(edge);
                if (edge.role().equals("backing")) {
                    ChainLimit.checkAbove(graph, target);
                } else if (edge.target() instanceof Edge.Named) {
                    ChainLimit.checkDepthAbove(graph, target);
                }
                Gate gate = graph.connect(target, user, edge.role(), edge.access());
                gates.put(edge.role(), gate);
                edge.connect(gate, target, graph);
            }
            for (QuorumEdge copy : plan.copies()) {
                copy.attach(graph);
            }
            String filename = filename(plan);
            below = below < 0 ? nodes.size() : below;
            BlockDevice device = open(plan, filename, gates);
            // An image is listed before its backing images, although they are opened first.
            Node next = below < nodes.size() ? nodes.get(below) : null;
            Node node = addOrClose(plan, filename, device, gates, next);
            nodes.add(node);
            plan.copies().forEach(copy -> options.putAll(copy.adopt(node)));
            added = true;
            return node;
        } finally {
            if (!added) {
                gates.values().forEach(graph::disconnect);
                for (QuorumEdge copy : plan.copies()) {
                    boolean _ = copy.close();
                }
            }
        }
    }

    private String filename(Plan.Known plan) {
        if (!plan.filename().isEmpty()) {
            return plan.filename();
        }
        return plan.edges().stream()
                .filter(Edge::isPrimary)
                .map(Edge::filename)
                .findFirst()
                .orElse("");
    }

    private BlockDevice open(Plan.Known plan, String filename, Map<String, Gate> gates) throws BlockException {
        plan.implied().forEach(edge -> edge.attach(this, filename, gates.get("file")));
        try {
            return plan.opening().open();
        } finally {
            for (ImpliedEdge edge : plan.implied()) {
                gates.putAll(edge.opened());
            }
        }
    }

    private Node addOrClose(
            Plan.Known plan, String filename, BlockDevice device, Map<String, Gate> gates, @Nullable Node next)
            throws BlockException {
        String name = plan.name().isEmpty() ? graph.freshName() : plan.name();
        Node node = new Node(name, plan.driver(), filename, withPolicies(plan, device), device, gates);
        if (!plan.common().inheritable().unmap()) {
            node.keepAllocation();
        }
        try {
            for (ImpliedEdge edge : plan.implied()) {
                edge.checkUsed(plan.driver());
                edge.noteReference(node);
                OriginRecord.verify(node, edge.sources());
            }
            if (SIDECAR_BITMAP_FORMATS.contains(plan.driver()) && isWhole(node) && !isAboveSidecarOwner(node)) {
                node.keepBitmaps();
            }
            graph.add(node, next);
            plan.implied().forEach(edge -> edge.noteOpened(node));
            return node;
        } catch (BlockException e) {
            device.close();
            throw e;
        }
    }

    /// Returns false for a raw node that covers only part of its file.
    private static boolean isWhole(Node node) {
        Gate file = node.children().get("file");
        return !node.driver().equals("raw")
                || file == null
                || file.size() == node.device().size();
    }

    /// Returns whether a node below already owns the bitmap file of the same image.
    private boolean isAboveSidecarOwner(Node node) {
        return node.children().values().stream()
                .map(graph::target)
                .filter(Objects::nonNull)
                .filter(below -> below.filename().equals(node.filename()))
                .anyMatch(below -> SIDECAR_BITMAP_FORMATS.contains(below.driver()) || isAboveSidecarOwner(below));
    }

    private Node addGuessed(Plan.Guessed plan) throws BlockException {
        Node file = target(plan.file());
        FormatGuess guess = FormatGuess.of(graph, file);
        ImageFormat format = guess.require();
        guess.logDoubt();
        if (!drivers.contains(format.label())) {
            throw new BlockException(
                    Kind.UNSUPPORTED,
                    ("%s is a %s image, which is not supported: convert it with 'qemu-img convert -O raw', or "
                                    + "specify the format raw to use its bytes as they are")
                            .formatted(guess.name(), format.label()));
        }
        Node below = file;
        if (format == ImageFormat.RAW && guess.rule() == FormatGuess.Rule.PROBED && !plan.readOnly()) {
            guessedRaw.add(guess.name());
            below = noted(guard(file), options.getOrDefault(file, Options.EMPTY));
        }
        return add(plan.read().read(format.label(), below.name()));
    }

    /// Inserts a filter that keeps the first sector of a probed raw image from looking like another
    /// format.
    private Node guard(Node file) throws BlockException {
        Gate edge = graph.connect(file, false);
        boolean added = false;
        try {
            Node guard = new Node(
                    graph.freshName(), "probed", file.filename(), new ProbedDevice(edge), Map.of("file", edge));
            graph.add(guard);
            nodes.add(guard);
            added = true;
            return guard;
        } finally {
            if (!added) {
                graph.disconnect(edge);
            }
        }
    }

    private Node target(Edge edge) throws BlockException {
        return switch (edge.target()) {
            case Edge.Described(Plan plan) -> add(plan);
            case Edge.Named(String name) -> named(graph, name);
        };
    }

    static Node named(Graph graph, String name) throws BlockException {
        Node found = graph.node(name);
        if (found == null) {
            throw new BlockException(Kind.INVALID, "there is no node '%s'".formatted(name));
        }
        return found;
    }

    /// Wraps the device in filters for the common options that it does not implement itself.
    private static BlockDevice withPolicies(Plan.Known plan, BlockDevice device) {
        Inherited asked = plan.common().inheritable();
        BlockDevice top = device;
        if (asked.readOnly() && !device.capabilities().readOnly()) {
            top = Gate.readOnly(top);
        }
        if (!asked.unmap() && device.capabilities().discard() == Support.NATIVE) {
            top = new IgnoringDiscard(top);
        }
        if (asked.detectZeroes() != DetectZeroes.OFF) {
            top = new DetectZeroesDevice(new Gate(top), asked.detectZeroes() == DetectZeroes.UNMAP);
        }
        return top.equals(device) ? device : new Owning(top, device);
    }
}
