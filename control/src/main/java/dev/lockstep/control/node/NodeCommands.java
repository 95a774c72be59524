package dev.lockstep.control.node;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.EdgeReport;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Opened;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.QuorumEdge;
import dev.lockstep.block.open.Registry;
import dev.lockstep.block.quorum.QuorumDevice;
import dev.lockstep.control.bitmap.BitmapActions;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.Drain;
import dev.lockstep.control.job.JobCommands;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.control.lookup.NodeNames;
import dev.lockstep.image.BaseRule;
import dev.lockstep.image.ImageText;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.OverlayRecords;
import dev.lockstep.qmp.QmpException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Consumer;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.JsonNode;

/// The commands that open, close, reopen and resize nodes.
@SuppressWarnings("InvalidBlockTag")
public final class NodeCommands {
    /// The options whose value may be the name of a child node.
    private static final Set<String> CHILDREN = Set.of("file", "backing", "image", "children");

    private static final Pattern NAME = Pattern.compile("[A-Za-z][A-Za-z0-9._-]{0,30}");

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.daemon");

    private final Names names;
    private final Graph graph;
    private final Registry drivers;
    private final JobCommands jobs;
    private final DiskSwitches switches;
    private final Consumer<Node> onOpen;

    /// The options with which each node was opened. A later node with the same name does not inherit them.
    private final Map<Node, NamedOptions> opened = Collections.synchronizedMap(new WeakHashMap<>());

    /// The nodes that the monitor owns. It removes no others.
    private final Set<String> owned = ConcurrentHashMap.newKeySet();

    /// A node's options. They no longer apply once the node is renamed, as it is when its role in a pair changes.
    private record NamedOptions(String nodeName, Options options) {}

    /// Arguments of `blockdev-del`.
    record Deletion(String nodeName) {}

    /// Arguments of `blockdev-reopen`.
    record Reopening(List<NodeDescription> options) {}

    /// Arguments of `block_resize`.
    record Resizing(
            @Nullable String device,
            @Nullable String nodeName,
            @Argument("The new size in bytes.") long size) {}

    /// Arguments of `x-blockdev-set-iothread`.
    record Threading(
            String nodeName,

            @Argument("Ignored: Lockstep assigns its threads itself.")
            JsonNode iothread,

            @Argument(value = "Ignored.", otherwise = "false")
            boolean force) {}

    public NodeCommands(Names names, Registry drivers, JobCommands jobs, Consumer<Node> onOpen) {
        this.onOpen = onOpen;
        this.jobs = jobs;
        this.names = names;
        this.graph = names.graph();
        this.drivers = drivers;
        this.switches = new DiskSwitches(graph, this);
        graph.setRecorder(switches);
    }

    public DiskSwitches switches() {
        return switches;
    }

    public List<Command<?>> commands() {
        return List.of(
                switches.query(),
                Command.action("blockdev-add", NodeDescription.class, this::add),
                Command.action("blockdev-del", Deletion.class, this::delete),
                Command.action("blockdev-reopen", Reopening.class, this::reopen),
                Command.action("block_resize", Resizing.class, this::resize),
                Command.action(
                        "x-blockdev-set-iothread",
                        "Does nothing. Accepted for compatibility with QEMU.",
                        Threading.class,
                        asked -> names.node(asked.nodeName())));
    }

    /// Returns the options that would open a monitor-owned node in its current state.
    public Options options(Node node) throws QmpException {
        if (!owned.contains(node.name())) {
            throw new QmpException("Node %s is not owned by the monitor: it belongs to %s"
                    .formatted(node.name(), String.join(", ", graph.users(node))));
        }
        return present(node);
    }

    /// Returns the options that would open any node in its current state.
    public Options present(Node node) throws QmpException {
        return present(node, Set.of());
    }

    /// Returns the current options of an image and its filters, for reopening them while the
    /// backing image stays open.
    public Options presentAlone(Node image) throws BlockException {
        Node below = ImageChain.below(graph, ImageChain.of(graph, image).imageAt(image));
        try {
            return present(image, below == null ? Set.of() : Set.of(below));
        } catch (QmpException e) {
            throw new BlockException(Kind.INVALID, e.description(), e);
        }
    }

    /// Returns the options that would open a node in its current state.
    ///
    /// @param kept nodes that stay open during the reopen, although they would close with their
    ///     users
    public Options present(Node node, Set<Node> kept) throws QmpException {
        Options found = findOptions(node);
        if (found == null) {
            throw new QmpException(
                    "Node %s was opened implicitly by %s; to change it, open it separately with a node-name"
                            .formatted(node.name(), String.join(", ", graph.users(node))));
        }
        return new PresentOptions(graph, this::described, kept).of(node, found);
    }

    /// Returns the cache and discard options that a new overlay inherits from a node.
    public Options policies(Node node) {
        Options known = findOptions(node);
        if (known == null) {
            Gate edge = node.children().get("backing");
            Node backing = edge == null ? null : graph.target(edge);
            return backing == null ? Options.EMPTY : policies(backing);
        }
        Options policies = Options.EMPTY;
        for (String key : List.of("cache", "discard")) {
            Option value = known.find(key);
            policies = value == null ? policies : policies.with(key, value);
        }
        return policies;
    }

    /// Returns the options with which a node was opened; empty if they are unknown.
    public Options described(Node node) {
        Options known = findOptions(node);
        if (known != null) {
            return known;
        }
        // A quorum opens a child itself when it reconnects or replaces it.
        return graph.nodes().stream()
                .flatMap(each ->
                        each.bare() instanceof QuorumDevice quorum ? QuorumEdge.of(quorum).stream() : Stream.empty())
                .flatMap(edge -> Stream.ofNullable(edge.openedNodes().get(node)))
                .findFirst()
                .orElse(Options.EMPTY);
    }

    private @Nullable Options findOptions(Node node) {
        NamedOptions known = opened.get(node);
        return known != null && known.nodeName().equals(node.name()) ? known.options() : null;
    }

    /// The file names of the nodes as they are now.
    public NodeNames nodeNames() {
        return new NodeNames(graph, this::described, true);
    }

    /// Returns a report on the current nodes.
    public NodeReport report() {
        return NodeReport.of(graph, this::described);
    }

    /// Returns whether any node's options refer to an object.
    public boolean usesObject(String object) {
        return graph.nodes().stream()
                .flatMap(node -> Stream.ofNullable(findOptions(node)))
                .anyMatch(options -> mentions(options, object));
    }

    private static boolean mentions(Options options, String object) {
        return options.values().entrySet().stream()
                .anyMatch(option -> option.getValue() instanceof Options inner
                        ? mentions(inner, object)
                        : option.getValue().equals(new Option.Text(object)) && isReference(option.getKey()));
    }

    private static boolean isReference(String key) {
        return List.of("throttle-group", "tls-creds", "key-secret", "agent").contains(key);
    }

    private void add(NodeDescription description) throws QmpException, BlockException {
        String name = description.nodeName();
        if (name == null) {
            throw new QmpException("'node-name' must be specified for the root node");
        }
        checkName(name);
        if (graph.node(name) != null) {
            throw new QmpException("Duplicate nodes with node-name='%s'".formatted(name));
        }
        Node _ = open(withFileNames(description.all()));
        owned.add(name);
    }

    /// Expands children that are given by a file name, such as `blkdebug:rules:disk.raw`.
    private static Options withFileNames(Options options) throws QmpException {
        try {
            return ImageText.completed(options);
        } catch (IllegalArgumentException e) {
            throw new QmpException(String.valueOf(e.getMessage()));
        }
    }

    /// Validates a node name: up to 31 letters, digits, '-', '.' and '_', starting with a letter.
    public static void checkName(String name) throws QmpException {
        if (!NAME.matcher(name).matches()) {
            throw new QmpException("Invalid node-name: '%s'".formatted(name));
        }
    }

    /// Opens a node that has no owner yet.
    public Node open(Options options) throws BlockException {
        Opened found = drivers.open(graph, options, Inherited.NOTHING);
        Node root = leaveToGraph(found);
        found.options().keySet().forEach(switches::opened);
        return root;
    }

    private Node openNodes(Options options) throws BlockException {
        return leaveToGraph(drivers.open(graph, options, Inherited.NOTHING));
    }

    private Node leaveToGraph(Opened found) {
        OpenImage.warnOfGuesses(found);
        Node root = found.root();
        found.leaveToGraph();
        found.options().forEach(this::describe);
        return root;
    }

    /// Records the options of an open node.
    public void describe(Node node, Options options) {
        opened.put(node, new NamedOptions(node.name(), options));
        if (node.bare() instanceof QuorumDevice quorum) {
            QuorumEdge.setReopener(quorum, new ChildReopener(graph, this));
        }
        onOpen.accept(node);
    }

    private void delete(Deletion deletion) throws QmpException, BlockException {
        Node node = names.node(deletion.nodeName());
        requireFree(node);
        Options _ = options(node);
        try {
            graph.remove(node);
        } finally {
            if (graph.node(node.name()) == null) {
                owned.remove(node.name());
            }
        }
    }

    private void reopen(Reopening reopening) throws QmpException, BlockException {
        ReopenPlan plan = new ReopenPlan(names, this::described, drivers.drivers(), jobs);
        for (NodeDescription description : reopening.options()) {
            if (description.nodeName() == null) {
                throw new QmpException("node-name not specified");
            }
            Node node = names.node(description.nodeName());
            plan.add(node, present(node), withFileNames(description.all()));
        }
        try (Change change = graph.change(Drain.TIMEOUT, plan.nodes())) {
            plan.keepNamed(change);
            List<Change.Reopening> steps = new ArrayList<>();
            for (ReopenPlan.Step step : plan.steps()) {
                Options before = present(step.node(), plan.kept());
                requireReopenable(step.node(), before);
                steps.add(new Change.Reopening(
                        step.node(), () -> openNodes(step.wanted()), rollback(step.node(), before)));
            }
            Map<String, String> watched = nodeNames().ofWatchedDisks();
            TrackedDisks tracked = new TrackedDisks(graph, nodeNames(), plan.nodes());
            List<Node> again = change.reopen(steps);
            nodeNames().requireUnchanged(watched);
            for (int at = 0; at < again.size(); at++) {
                checkFile(again.get(at), plan.steps().get(at).wanted());
            }
            tracked.markChanged(nodeNames());
            change.commitSwitch();
        }
    }

    /// Fails if the options ask for a writable node but its file is read-only.
    public static void checkFile(Node node, Options asked) throws BlockException {
        Gate file = node.children().get("file");
        if (new Option.Bool(false).equals(asked.find("read-only"))
                && file != null
                && file.capabilities().readOnly()) {
            throw new BlockException(
                    Kind.READ_ONLY,
                    "cannot make node '%s' writable: its file is read-only; reopen the file too"
                            .formatted(node.name()));
        }
    }

    /// Reopens a node with new options, as one step of a graph change.
    public Node reopen(Change change, Node node, Options before, Options options) throws BlockException {
        requireReopenable(node, before);
        keepNamed(change, before);
        keepNamed(change, options);
        return change.reopen(node, () -> openNodes(options), rollback(node, before));
    }

    /// Returns an opening that restores a node. It may have inherited `read-only`, as a backing image does.
    private Change.Opening rollback(Node node, Options before) {
        boolean inherits =
                before.find("read-only") == null && node.device().capabilities().readOnly();
        return () -> openNodes(inherits ? before.with("read-only", new Option.Bool(true)) : before);
    }

    /// Reopening closes the node first, and a socket that was passed in cannot be connected again.
    private static void requireReopenable(Node node, Options options) throws BlockException {
        if (new Option.Text("fd").equals(options.find("server.type"))) {
            throw new BlockException(
                    Kind.UNSUPPORTED,
                    "cannot reopen node '%s': its NBD connection was passed as a descriptor".formatted(node.name()));
        }
        for (Option value : options.values().values()) {
            for (Option each : value instanceof Option.Items(var items) ? items : List.of(value)) {
                if (each instanceof Options child) {
                    requireReopenable(node, child);
                }
            }
        }
    }

    /// Keeps referenced children open, which would otherwise close while they briefly have no user.
    private void keepNamed(Change change, Options options) throws BlockException {
        for (Map.Entry<String, Option> each : options.values().entrySet()) {
            for (Option value : each.getValue() instanceof Option.Items(var items) ? items : List.of(each.getValue())) {
                Node child = value instanceof Option.Text(String name) && CHILDREN.contains(each.getKey())
                        ? graph.node(name)
                        : null;
                if (child != null) {
                    change.keep(child);
                } else if (value instanceof Options inner) {
                    keepNamed(change, inner);
                }
            }
        }
    }

    /// Reopens an image read-only once it has an overlay, so that other programs can read it. On
    /// failure it stays as it is.
    public void reopenReadOnly(Node image) {
        try {
            Options before = presentAlone(image);
            Options after = before.without("auto-read-only").with("read-only", new Option.Bool(true));
            try (Change change = graph.change(Drain.TIMEOUT, image)) {
                Node _ = reopen(change, image, before, after);
                change.commit();
            }
        } catch (BlockException e) {
            LOG.debug("{} stays writable: {}", image.name(), e.getMessage());
        }
        recordOverlaysOf(image);
    }

    /// Lets the open overlays of an image protect it, which they do not while it has a writer.
    public void recordOverlaysOf(Node image) {
        graph.edges().stream()
                .filter(edge ->
                        edge.role().equals("backing") && edge.target().name().equals(image.name()))
                .flatMap(edge -> Stream.ofNullable(edge.parent()))
                .forEach(overlay -> OverlayRecords.HOST.opened(graph, overlay));
    }

    /// Fails if writing a node would change the data of an overlay that is not open above it, or one copy of a pair.
    public void requireChangeable(Node node) throws BlockException {
        switches.requireOutsidePair(nodeNames().asChild(node));
        try {
            BaseRule.check(graph, node, nodeNames().asChild(node));
        } catch (BlockException e) {
            // If the overlay is the disk's own snapshot, the remedy is to use it, and not to delete it.
            switches.requireCurrent(node);
            throw e;
        }
    }

    /// Fails if a job uses the node.
    public void requireFree(Node node) throws QmpException {
        jobs.requireFree(node.name(), node.name());
    }

    /// Fails if a job does not allow a new user of the node.
    public void requireUsable(Node node, boolean writes, String user) throws QmpException, BlockException {
        jobs.requireUsable(node, writes, user);
        if (writes) {
            requireChangeable(node);
        }
    }

    /// Makes the monitor the owner of a node.
    public void own(Node node) {
        owned.add(node.name());
    }

    private void resize(Resizing resizing) throws QmpException, BlockException {
        Node node = names.node(resizing.device(), resizing.nodeName());
        if (resizing.size() < 0) {
            throw new QmpException("Parameter 'size' expects a >0 size");
        }
        resizeUnlessBusy(node, resizing.size());
    }

    /// Resizes a node as `block_resize` does, which fails while a job uses the node.
    public void resizeUnlessBusy(Node node, long bytes) throws QmpException, BlockException {
        requireFree(node);
        requireChangeable(node);
        resize(node, bytes);
    }

    /// Resizes a node while it is in use.
    public void resize(Node node, long bytes) throws BlockException {
        try (Change change = graph.change(Drain.TIMEOUT, node)) {
            checkLengthFree(node);
            Gate edge = graph.connect(node, names.userOf(node), Access.shared(false));
            try {
                edge.resize(bytes);
                change.remeasure();
                change.commit();
                names.exports().announceSizes();
                BitmapActions.store(node);
            } finally {
                graph.disconnect(edge);
            }
        }
    }

    /// Measures a node on a host block device again, since the volume may have been extended.
    public void adoptExtension(Node node) throws BlockException {
        if (node.device() instanceof Resizable device && device.growsWithStaleData()) {
            try (Change change = graph.change(Drain.TIMEOUT, node)) {
                checkLengthFree(node);
                long _ = device.remeasure();
                change.remeasure();
                change.commit();
                names.exports().announceSizes();
            }
        }
    }

    /// Fails below a filter that tracks its disk's blocks, as those of jobs do, and cannot be
    /// resized.
    private void checkLengthFree(Node node) throws BlockException {
        for (EdgeReport edge : graph.edges()) {
            Node above = edge.parent();
            if (above == null || !edge.target().equals(node) || !(above.bare() instanceof FilterDevice)) {
                continue;
            }
            if (!(above.bare() instanceof Resizable)) {
                throw new BlockException(
                        Kind.DENIED,
                        "cannot resize node '%s' while a '%s' filter is above it"
                                .formatted(node.name(), above.driver()));
            }
            checkLengthFree(above);
        }
    }
}
