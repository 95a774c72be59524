package dev.lockstep.block.open;

import dev.lockstep.block.BackgroundCall;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.file.ExclusiveDevices;
import dev.lockstep.block.file.FileVersion;
import dev.lockstep.block.file.ImageFiles;
import dev.lockstep.block.file.TruncationGuard;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.EncryptionRule;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.graph.StalledEdges;
import dev.lockstep.block.quorum.ChildStatus;
import dev.lockstep.block.quorum.QuorumDevice;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.ChildSource;
import dev.lockstep.block.quorum.vote.OpenChild;
import dev.lockstep.block.quorum.vote.Voter;
import java.io.UncheckedIOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.ReentrantLock;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;

/// The edge from a quorum to one child. The quorum itself opens it, so that it can start without the child, and
/// reconnect or replace it later. Nodes that the edge has opened close with it. Thread-safe.
public final class QuorumEdge implements ChildSource {
    public static final Set<String> LOCAL_DRIVERS = Set.of("file", "host_device");
    private static final Duration CLOSE_TIMEOUT = Duration.ofSeconds(10);

    /// Reads the child's options again, because a plan can be opened only once.
    @FunctionalInterface
    interface Description {
        Edge.Target read() throws BlockException;
    }

    /// Opens a failed node again that the quorum only refers to.
    @FunctionalInterface
    public interface Reopener {
        /// Opens a node again, if it can be closed.
        ///
        /// @param failure its export's permanent failure, if any. A node that must stay open is then an error
        void reopen(Node node, @Nullable BlockException failure) throws BlockException;
    }

    private final QuorumParent parent;
    private final Description description;
    private final Edge.Target target;
    private final AtomicReference<@Nullable Gate> edge = new AtomicReference<>();
    private final AtomicReference<Runnable> guardRelease = new AtomicReference<>(() -> {});
    private final AtomicReference<@Nullable Abortable> pinned = new AtomicReference<>();
    private volatile String role;
    private volatile ChildPlace lastPlace;

    /// Null until it is first needed.
    private volatile @Nullable String definition;

    private volatile Map<Node, Options> opened = Map.of();
    private final AtomicBoolean isOpened = new AtomicBoolean();
    private volatile boolean isClosed;

    /// Keeps an open that ends after [#close] from taking the role, which a successor may have by then.
    private final ReentrantLock adoption = new ReentrantLock();

    QuorumEdge(QuorumParent parent, String role, Description description) throws BlockException {
        this.parent = parent;
        this.role = role;
        this.description = description;
        target = description.read();
        lastPlace = ChildPlace.of(null, target);
    }

    /// Returns the edge to a new child of a quorum.
    public static QuorumEdge beside(Graph graph, Node quorum, Registry registry, Options child) throws BlockException {
        QuorumParent parent = parentOf(graph, quorum);
        parent.isRedundant = true;
        return new QuorumEdge(
                parent, freeRole(quorum), () -> new Edge.Described(registry.plan(child, parent.inherited)));
    }

    /// Returns the edge to a new child that the caller has connected, and gives to the quorum's node itself.
    public static QuorumEdge connected(Graph graph, Node quorum, Gate gate) throws BlockException {
        String name = Objects.requireNonNull(graph.target(gate)).name();
        QuorumEdge made = new QuorumEdge(parentOf(graph, quorum), freeRole(quorum), () -> new Edge.Named(name));
        made.edge.set(gate);
        return made;
    }

    /// Sets how a quorum reopens the children that were given by their node names.
    public static void setReopener(QuorumDevice quorum, Reopener reopener) {
        of(quorum).forEach(it -> it.parent.reopener = reopener);
    }

    /// Returns the edges of a quorum, including those to missing children.
    public static List<QuorumEdge> of(QuorumDevice quorum) {
        return quorum.sources().stream()
                .filter(QuorumEdge.class::isInstance)
                .map(QuorumEdge.class::cast)
                .toList();
    }

    /// Returns the role of the new child of a replacement or an addition, or an empty string. The options that open the
    /// quorum must not list that child, which would make it a member.
    public static String pendingRole(QuorumDevice quorum) {
        List<String> pending = quorum.status().stream()
                .filter(it -> !it.isMember())
                .map(ChildStatus::name)
                .toList();
        return of(quorum).stream()
                .filter(it -> pending.contains(it.name()))
                .map(QuorumEdge::role)
                .findFirst()
                .orElse("");
    }

    private static QuorumParent parentOf(Graph graph, Node quorum) {
        QuorumParent parent = of((QuorumDevice) quorum.bare()).stream()
                .map(it -> it.parent)
                .findFirst()
                .orElse(new QuorumParent(
                        new Access(false, Access.Sharing.USERS_ALONE),
                        Inherited.NOTHING,
                        Set.of(),
                        (_, role) -> new Edge.Named(role),
                        quorum.name(),
                        false,
                        false));
        parent.graph = graph;
        parent.node = quorum;
        return parent;
    }

    private static String freeRole(Node quorum) {
        Set<String> used = new HashSet<>(quorum.children().keySet());
        of((QuorumDevice) quorum.bare()).forEach(it -> used.add(it.role));
        return IntStream.rangeClosed(0, used.size())
                .mapToObj(index -> "children." + index)
                .filter(it -> !used.contains(it))
                .findFirst()
                .orElseThrow();
    }

    /// Returns the name of the edge, such as `children.1`.
    public String role() {
        return role;
    }

    /// Returns the options with which this edge opens its child, or null if it leads to a node of another owner.
    public @Nullable Options options() {
        Node node = node();
        return target instanceof Edge.Described(Plan plan) && (node == null || opened.containsKey(node))
                ? plan.options()
                : null;
    }

    /// Returns the options of the nodes that this edge has last opened.
    public Map<Node, Options> openedNodes() {
        return opened;
    }

    /// Called before the quorum is opened. A node that is given by name is connected at once, since it cannot be
    /// missing.
    void attach(Graph graph) throws BlockException {
        parent.graph = graph;
        lastPlace = ChildPlace.of(graph, target);
        if (target instanceof Edge.Named(String name)) {
            edge.set(graph.connect(Opened.named(graph, name), parent.user, role, parent.access));
        }
    }

    /// Called once the quorum has a node. Returns the options of the nodes that were opened for the child.
    Map<Node, Options> adopt(Node quorum) {
        parent.node = quorum;
        Gate gate = edge.get();
        if (gate != null) {
            graph().adopt(quorum, role, gate);
        }
        return opened;
    }

    private Graph graph() {
        return Objects.requireNonNull(parent.graph);
    }

    private @Nullable Node node() {
        Gate gate = edge.get();
        return gate == null ? null : graph().target(gate);
    }

    @Override
    public String name() {
        String name = place().name();
        return name.isEmpty() ? role : name;
    }

    @Override
    public @Nullable Path file() {
        return place().file();
    }

    /// A job may have put another node behind the edge.
    private ChildPlace place() {
        Node node = node();
        if (node != null) {
            lastPlace = ChildPlace.of(graph(), node);
        }
        return lastPlace;
    }

    private @Nullable Node storage(@Nullable Node node) {
        return node == null ? null : ChildPlace.storage(graph(), node);
    }

    /// It is empty for a node of another owner, and after a job has put another node behind the edge.
    @Override
    public String definition() {
        boolean isAsDescribed = hasLastingName() && ChildPlace.of(null, target).equals(place());
        if (!isAsDescribed || !(target instanceof Edge.Described(Plan plan))) {
            return "";
        }
        String text = definition;
        if (text == null) {
            // An inherited cache mode is that of one start command.
            Options child = parent.inherited.direct() ? plan.options().without("cache") : plan.options();
            text = ChildDefinition.format(Voter.placeOf(this), child);
            definition = text;
        }
        return text;
    }

    /// Releases a node that is given by name, which stays open for its owner.
    @Override
    public ChildSource redefine(String stored) throws BlockException {
        boolean _ = close();
        return define(role, stored);
    }

    @Override
    public ChildSource sibling(String stored) throws BlockException {
        parent.isRedundant = true;
        return define("children." + parent.edges.size(), stored);
    }

    private QuorumEdge define(String newRole, String stored) throws BlockException {
        ChildDefinition child = ChildDefinition.parse(stored);
        QuorumEdge made = new QuorumEdge(parent, newRole, () -> {
            try {
                return parent.reader.read(child.options(), newRole);
            } catch (BlockException e) {
                return new Edge.Described(child.failingPlan(e));
            }
        });
        made.definition = stored;
        parent.edges.add(made);
        return made;
    }

    @Override
    public boolean isReplica() {
        return target instanceof Edge.Described(Plan plan)
                && new Option.Text("replication").equals(plan.options().find("driver"));
    }

    @Override
    public boolean hasLastingName() {
        return place().isLasting();
    }

    @Override
    public boolean isEncrypted() {
        Node node = node();
        return node != null && EncryptionRule.isEncrypted(node);
    }

    @Override
    public @Nullable Gate encryptedFile() {
        Node node = node();
        return node != null && node.driver().equals("luks") ? node.children().get("file") : null;
    }

    @Override
    public boolean isWindow() {
        Node node = node();
        for (Gate below; node != null && (below = node.children().get("file")) != null; node = graph().target(below)) {
            if (node.driver().equals("raw") && node.device().size() < below.size()) {
                return true;
            }
        }
        return false;
    }

    @Override
    public @Nullable Abortable remote() {
        Node node = storage(node());
        return node != null && node.bare() instanceof Abortable remote ? remote : null;
    }

    @Override
    public boolean pinExport(ChildIo io, Voter voter, FileVersion image) throws BlockException {
        Abortable remote = hasFormat() ? remote() : null;
        pinned.set(remote);
        return remote instanceof ImagePin.Target export
                && export.pin(new ImagePin(() -> remote.equals(pinned.get()) && io.isRedundant(), io, voter, image));
    }

    @Override
    public void checkShrinkable() throws BlockException {
        Node top = node();
        Node storage = storage(top);
        // Unlike LUKS, a format with tables shrinks without its file.
        boolean hasTables =
                top != null && Formats.isFormat(top.driver()) && !top.driver().equals("luks");
        if (!hasTables && storage != null && storage.bare() instanceof QuorumDevice quorum) {
            quorum.checkShrinkable();
        }
    }

    @Override
    public OpenChild open() throws BlockException {
        Node present = node();
        boolean wasOpened = isOpened.getAndSet(true);
        if (present == null ? hasAddress() || !wasOpened : isReopenable(present)) {
            try {
                boolean _ = disconnect();
            } catch (BlockException _) {
                // A failed child is expected to fail to close.
            }
            connect();
        } else if (wasOpened && present != null) {
            Abortable remote = remote();
            parent.reopener.reopen(present, remote == null ? null : remote.failure());
        }
        Node node = node();
        Gate gate = edge.get();
        if (isClosed || node == null || gate == null) {
            boolean _ = disconnect();
            throw new BlockException(Kind.GONE, name() + " has been closed");
        }
        // A vote notices the truncation of a raw file, but not that of a format's tables while they are cached.
        // A check at a flush would be too late: a write can leave a hole in place of the tables that show the loss.
        if (parent.isRedundant && (!parent.isCompared || hasFormat(node))) {
            guardRelease.getAndSet(ImageFiles.guardLength(graph(), gate)).run();
        }
        return new OpenChild(node.name(), node.filtered(gate));
    }

    /// A passed socket or a disk in memory cannot be opened twice.
    private boolean hasAddress() {
        return !ChildPlace.of(null, target).name().isEmpty();
    }

    private boolean isReopenable(Node present) {
        return hasAddress()
                && opened.containsKey(present)
                && graph().users(present).size() == 1;
    }

    @Override
    public void release() throws BlockException {
        Node present = node();
        if (present != null && isReopenable(present)) {
            boolean _ = disconnect();
            opened = Map.of();
        }
    }

    private void connect() throws BlockException {
        if (isClosed || !(description.read() instanceof Edge.Described(Plan plan))) {
            return;
        }
        // A file system that is mounted from a child would write to that child alone.
        ScopedValue.CallableOp<Opened, BlockException> opening =
                () -> ExclusiveDevices.claimingOnOpen(() -> Opened.openChild(graph(), parent.drivers, plan));
        boolean guardsLength = parent.isRedundant && !parent.isCompared;
        try (Opened nodes = guardsLength ? TruncationGuard.guardingOnOpen(opening) : opening.call()) {
            edge.set(graph().connect(nodes.root(), parent.user, role, parent.access));
            opened = nodes.leaveToUsers();
        }
        Node quorum = parent.node;
        adoption.lock();
        try {
            if (quorum != null && !isClosed) {
                var _ = adopt(quorum);
            }
        } finally {
            adoption.unlock();
        }
    }

    @Override
    public boolean hasFormat() {
        return hasFormat(node());
    }

    private boolean hasFormat(@Nullable Node node) {
        return node != null
                && (Formats.isFormat(node.driver())
                        || node.children().values().stream().anyMatch(it -> hasFormat(graph().target(it))));
    }

    @Override
    public boolean close() throws BlockException {
        adoption.lock();
        try {
            isClosed = true;
        } finally {
            adoption.unlock();
        }
        return disconnect();
    }

    private boolean disconnect() throws BlockException {
        ChildPlace _ = place();
        Node node = node();
        Gate gate = edge.getAndSet(null);
        Node quorum = parent.node;
        if (gate == null || node == null) {
            return false;
        }
        if (quorum != null) {
            graph().release(quorum, gate);
        }
        var cause = new BlockException(Kind.GONE, name() + " has left its quorum");
        StalledEdges.reject(gate, cause);
        Runnable release = guardRelease.getAndSet(() -> {});
        Abortable remote = pinned.get();
        IoAction<BlockException> closing = () -> {
            try {
                graph().disconnect(gate);
            } catch (UncheckedIOException e) {
                throw new BlockException(Kind.IO, String.valueOf(e.getMessage()), e);
            } finally {
                release.run();
                pinned.compareAndSet(remote, null);
            }
        };
        if (gate.inFlight() == 0) {
            closing.run();
            return node.driver().equals("raw")
                    || LOCAL_DRIVERS.contains(node.driver())
                    || !graph().nodes().contains(node);
        }
        boolean isAborted = false;
        for (Node below : graph().nodes()) {
            if (graph().isAbove(node, below) && below.bare() instanceof Abortable device) {
                device.abort(cause);
                isAborted = true;
            }
        }
        try {
            BackgroundCall.runWithin(isAborted ? CLOSE_TIMEOUT : Duration.ZERO, closing);
        } catch (BlockException _) {
            // The child stays open and locked until its requests have returned.
        }
        return false;
    }

    @Override
    public void succeed(ChildSource previous) {
        Gate gate = edge.get();
        Node quorum = parent.node;
        if (previous instanceof QuorumEdge old && gate != null && quorum != null) {
            graph().release(quorum, gate);
            role = old.role;
            graph().adopt(quorum, role, gate);
        }
    }
}
