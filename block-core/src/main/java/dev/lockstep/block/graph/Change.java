package dev.lockstep.block.graph;

import dev.lockstep.block.Attempts;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Comparator;
import java.util.Deque;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// A transaction that changes nodes while they are in use. [Graph#change] begins one.
///
/// Until it is closed, the root edges above its nodes are drained. New requests wait and then see the new graph.
/// Closing it rolls back the steps that were not committed. Only the thread that began it may use it.
///
/// ```java
/// try (Change change = graph.change(Duration.ofSeconds(5), disk, filter)) {
///     change.replace(disk, filter); // the disk's users now go through the filter
///     change.commit();
/// }
/// ```
public final class Change implements AutoCloseable {
    /// Opens a node again.
    @FunctionalInterface
    public interface Opening {
        /// Opens the node and adds it to the graph under its previous name.
        Node open() throws BlockException;
    }

    /// A node to reopen with other options.
    ///
    /// @param again opens it with the new options
    /// @param back opens it with the old options, for a rollback
    public record Reopening(Node node, Opening again, Opening back) {}

    /// The rollback of one step.
    @FunctionalInterface
    public interface Undoing {
        /// Rolls the step back. No request is in flight.
        void undo() throws BlockException;
    }

    private final Graph graph;
    private final Thread thread = Thread.currentThread();
    private final Set<Node> reserved;
    private final Set<Gate> roots;
    private final long deadline;
    private final Deque<Undoing> steps = new ArrayDeque<>();

    /// Nodes that are being replaced by a node of the same name.
    private final Set<Node> succeeded = new HashSet<>();

    /// Devices that do not delay requests until this change ends.
    private final Set<Drainable> released = new HashSet<>();

    private final List<Gate> kept = new ArrayList<>();

    /// Children of the nodes that this change reopens. Guarded by the graph's lock.
    private final Set<Node> detached = new HashSet<>();

    /// Holds on the files of closed devices.
    private final List<Reopenable.Hold> held = new ArrayList<>();

    private final Map<Node, Node> replaced = new LinkedHashMap<>();

    private boolean closed;

    /// @param reserved the nodes that no other thread may change
    Change(Graph graph, Set<Node> reserved, Set<Gate> roots, long deadline) {
        this.graph = graph;
        this.reserved = reserved;
        this.roots = roots;
        this.deadline = deadline;
        roots.forEach(Gate::shut);
    }

    Set<Node> reserved() {
        return reserved;
    }

    Set<Node> detached() {
        return detached;
    }

    boolean isOwnedByCaller() {
        return thread.equals(Thread.currentThread());
    }

    boolean succeeds(Node node) {
        return succeeded.contains(node);
    }

    /// Waits for the requests in flight.
    void drain(Duration timeout) throws BlockException {
        for (Gate root : roots) {
            Node top = graph.target(root);
            if (top != null) {
                graph.below(top).forEach(this::release);
            }
        }
        for (Gate root : roots) {
            if (!root.awaitQuiet(deadline)) {
                Node busy = busy(root);
                close();
                throw new BlockException(
                        Kind.TIMEOUT,
                        "node '%s' did not drain within %d ms, so nothing was changed. Check its storage and retry"
                                .formatted(busy == null ? "" : busy.name(), timeout.toMillis()));
            }
        }
    }

    private void release(Node node) {
        if (node.bare() instanceof Drainable drainable && released.add(drainable)) {
            drainable.beginDrain();
        }
    }

    /// Redirects the edges of `before` to `after`, except those that belong to `after` or its descendants. This
    /// inserts a filter, or with the arguments swapped removes it.
    ///
    /// @throws BlockException if the sizes differ, the users conflict, or writes would bypass a filter that must
    ///     see them, or if a node that becomes a backing image cannot be flushed; nothing has changed then
    public void replace(Node before, Node after) throws BlockException {
        replace(before, after, Set.of());
    }

    /// Like [#replace(Node, Node)], but leaves the edges in `staying` where they are.
    public void replace(Node before, Node after, Collection<Gate> staying) throws BlockException {
        Set<Node> below = graph.below(after);
        List<Gate> moved = new ArrayList<>();
        for (EdgeInfo use : graph.uses().of(before)) {
            boolean above = use.parent() == null || !below.contains(use.parent());
            if (above && !kept.contains(use.gate()) && !staying.contains(use.gate())) {
                moved.add(use.gate());
            }
        }
        boolean movesWriters =
                moved.stream().anyMatch(edge -> !edge.capabilities().readOnly());
        if (movesWriters) {
            BypassCheck bypass = graph.uses().bypass();
            bypass.requireReached(bypass.filtersBelow(before, false), after);
        }
        if (movesWriters || before.isFlushRequired()) {
            ClientWrites.flushCovered(graph, before, after);
        }
        redirect(moved, before, after);
        steps.push(() -> redirect(moved, after, before));
        if (!moved.isEmpty()) {
            replaced.put(before, after);
        }
        if (staying.isEmpty() && before.isFlushRequired()) {
            before.passFlushTo(after);
            steps.push(() -> after.passFlushTo(before));
        }
    }

    /// Redirects one edge, as [#replace(Node, Node)] does with all edges of a node.
    public void move(Gate edge, Node after) throws BlockException {
        Node before = Objects.requireNonNull(graph.target(edge));
        replace(
                before,
                after,
                graph.uses().of(before).stream()
                        .map(EdgeInfo::gate)
                        .filter(other -> !other.equals(edge))
                        .toList());
    }

    /// Makes a root edge a child edge of `parent`.
    ///
    /// @throws BlockException if that would create a cycle
    public void addChild(Node parent, String role, Gate edge) throws BlockException {
        Node target = graph.target(edge);
        if (target != null && graph.below(target).contains(parent)) {
            throw new BlockException(
                    Kind.INVALID,
                    "cannot add the child: node '%s' already uses node '%s', so this would create a cycle"
                            .formatted(target.name(), parent.name()));
        }
        own(parent, role, edge);
        steps.push(() -> disown(parent, role, edge));
    }

    /// Detaches a child edge, which becomes a root. The caller disconnects it after this change.
    public Gate removeChild(Node parent, String role) throws BlockException {
        Gate edge = parent.children().get(role);
        if (edge == null) {
            throw new BlockException(Kind.INVALID, "node '%s' has no child '%s'".formatted(parent.name(), role));
        }
        BypassCheck bypass = graph.uses().bypass();
        Set<String> filters = bypass.filtersBelow(parent, true);
        disown(parent, role, edge);
        steps.push(() -> own(parent, role, edge));
        bypass.requireReached(filters, parent);
        return edge;
    }

    private void own(Node parent, String role, Gate edge) throws BlockException {
        parent.addChild(role, edge);
        graph.uses().own(edge, parent);
        refresh(parent);
    }

    private void disown(Node parent, String role, Gate edge) throws BlockException {
        parent.removeChild(role);
        graph.uses().own(edge, null);
        refresh(parent);
    }

    /// Updates the capabilities that a node's edges have cached, since they may depend on its children.
    public void refresh(Node node) throws BlockException {
        for (EdgeInfo use : graph.uses().of(node)) {
            put(use.gate(), node);
        }
    }

    /// Keeps a node open until this change ends, even if it has no users meanwhile.
    public void keep(Node node) throws BlockException {
        kept.add(graph.attach(node, "a change of the graph", "root", Access.shared(true)));
        graph.noteDetached(this, List.of(kept.getLast()));
    }

    /// Closes a node's device and opens it with other options. The old device is closed first, because two would
    /// contend for the image lock. If the new one fails to open, the old one is opened again.
    ///
    /// @param again opens it with the new options
    /// @param back opens it with the old options
    /// @throws BlockException if the new options fail. If the old ones fail too, all later requests to the node
    ///     fail
    public Node reopen(Node node, Opening again, Opening back) throws BlockException {
        return reopen(List.of(new Reopening(node, again, back))).getFirst();
    }

    /// Reopens several nodes in the given order. All are closed before the first is opened, so they can exchange
    /// their files. Each file is reopened by descriptor, even if it was renamed.
    public List<Node> reopen(List<Reopening> described) throws BlockException {
        List<Reopening> asked = new ArrayList<>();
        for (Reopening each : described) {
            asked.add(holding(each));
        }
        List<Boolean> written = new ArrayList<>();
        for (Reopening each : asked) {
            boolean writable = !each.node().device().capabilities().readOnly();
            if (writable) {
                ClientWrites.flushForReopen(each.node());
            }
            written.add(writable && new AccessCheck(graph.uses()).isWritten(each.node()));
        }
        List<String> order = graph.nodes().stream().map(Node::name).toList();
        BypassCheck bypass = graph.uses().bypass();
        Map<Reopening, Set<String>> filters = new HashMap<>();
        asked.forEach(each -> filters.put(each, bypass.filtersBelow(each.node(), false)));
        List<Reopening> retired = new ArrayList<>();
        Map<Reopening, Node> opened = new HashMap<>();
        try {
            // A device may write to its children while it closes.
            for (Reopening each : topDown(asked)) {
                retired.addFirst(each);
                retire(each.node());
            }
            for (Reopening each : asked) {
                opened.put(each, succeed(each.node(), each.again(), written.get(opened.size())));
            }
            for (Map.Entry<Reopening, Node> each : opened.entrySet()) {
                bypass.requireReached(filters.getOrDefault(each.getKey(), Set.of()), each.getValue());
            }
        } catch (BlockException | RuntimeException e) {
            try {
                restore(retired, opened);
            } catch (BlockException second) {
                e.addSuppressed(second);
            }
            throw e;
        } finally {
            graph.arrange(order);
        }
        steps.push(() -> restore(retired, opened));
        return asked.stream().map(opened::get).map(Objects::requireNonNull).toList();
    }

    /// Holds the files that close with a node. If two have the same name, the nearest to the node wins.
    private Reopening holding(Reopening asked) throws BlockException {
        Reopening holding = asked;
        Deque<Node> closing = new ArrayDeque<>(List.of(asked.node()));
        while (!closing.isEmpty()) {
            Node node = closing.remove();
            if (node.bare() instanceof Redundant device) {
                device.checkReopenable();
            }
            if (node.bare() instanceof Reopenable device) {
                Reopenable.Hold hold = device.hold();
                held.add(hold);
                holding = new Reopening(asked.node(), hold.within(holding.again()), hold.within(holding.back()));
            }
            node.children().values().stream()
                    .flatMap(edge -> Stream.ofNullable(graph.target(edge)))
                    .filter(graph::isLeftToUsers)
                    .forEach(closing::add);
        }
        return holding;
    }

    private List<Reopening> topDown(List<Reopening> asked) {
        Map<Reopening, Integer> below = new HashMap<>();
        asked.forEach(each -> below.put(each, graph.below(each.node()).size()));
        return asked.stream()
                .sorted(Comparator.comparing(below::get, Comparator.reverseOrder()))
                .toList();
    }

    /// Reopens all closed nodes with their old options, continuing after failures.
    ///
    /// @param retired from the bottom up
    private void restore(List<Reopening> retired, Map<Reopening, Node> opened) throws BlockException {
        Attempts<BlockException> attempts = new Attempts<>(BlockException.class);
        for (Reopening each : retired.reversed()) {
            Node now = opened.get(each);
            if (now != null) {
                attempts.make(() -> retire(now));
            }
        }
        for (Reopening each : retired) {
            Node last = opened.getOrDefault(each, each.node());
            attempts.make(() -> restore(last, each.back()));
        }
        attempts.finish();
    }

    /// Closes a failed device and opens it again.
    void renew(Node node, Opening reopening) throws BlockException {
        try {
            retire(node);
        } catch (BlockException _) {
            // A failed device is expected to fail to close.
        }
        restore(node, reopening);
    }

    private void retire(Node node) throws BlockException {
        succeeded.add(node);
        graph.noteDetached(this, node.children().values());
        try {
            node.close();
        } finally {
            graph.end(node.children().values());
        }
    }

    private Node succeed(Node node, Opening opening, boolean written) throws BlockException {
        Node opened = opening.open();
        try {
            graph.handOver(node, opened);
            if (written && opened.device().capabilities().readOnly()) {
                throw new BlockException(
                        Kind.READ_ONLY,
                        "Read-only block node '%s' cannot support read-write users".formatted(node.name()));
            }
            redirect(graph.uses().of(node).stream().map(EdgeInfo::gate).toList(), node, opened);
            return opened;
        } catch (BlockException e) {
            retire(opened);
            throw e;
        }
    }

    private void restore(Node node, Opening back) throws BlockException {
        try {
            Node _ = succeed(node, back, false);
        } catch (BlockException e) {
            graph.uses().of(node).forEach(use -> use.gate().fail(e));
            throw e;
        }
    }

    private void redirect(Collection<Gate> edges, Node before, Node after) throws BlockException {
        graph.redirect(edges, before, after);
        List<Gate> done = new ArrayList<>();
        try {
            boolean _ = graph.claims().update(graph.below(after));
            for (Gate edge : edges) {
                put(edge, after);
                done.add(edge);
            }
        } catch (BlockException e) {
            graph.redirect(edges, after, before);
            for (Gate edge : done) {
                put(edge, before);
            }
            throw e;
        }
    }

    private void put(Gate edge, Node node) throws BlockException {
        edge.shut();
        try {
            if (!edge.awaitQuiet(deadline)) {
                throw new BlockException(Kind.TIMEOUT, "node '%s' did not drain".formatted(node.name()));
            }
            if (!edge.accepts(node.device())) {
                throw new BlockException(
                        Kind.INVALID,
                        "node '%s' has %d bytes, but the node that it replaces has %d"
                                .formatted(node.name(), node.device().size(), edge.size()));
            }
            edge.replace(node);
        } finally {
            edge.open();
        }
    }

    /// Updates the cached sizes above the nodes after a resize.
    public void remeasure() {
        roots.forEach(Gate::remeasure);
        // An overlay has its own size, so it does not query its backing image.
        reserved.stream()
                .map(node -> node.children().get("backing"))
                .filter(Objects::nonNull)
                .forEach(Gate::remeasure);
    }

    /// Registers a step to run on rollback. Steps run in reverse order.
    public void orElse(Undoing step) {
        steps.push(step);
    }

    /// Returns a gate through which this change can reach a drained node. Its writes mark the node's dirty bitmaps.
    public Gate gate(Node node) {
        return new Gate(node, false);
    }

    /// Commits the steps so far.
    public void commit() {
        steps.clear();
    }

    /// Commits steps that may have changed which images hold a disk, once the [SwitchRecorder] has stored that.
    ///
    /// @throws BlockException if it cannot be stored; nothing is committed then
    public void commitSwitch() throws BlockException {
        graph.recorder.record(reserved, replaced);
        commit();
    }

    /// Rolls back uncommitted steps and resumes requests.
    ///
    /// @throws UncheckedIOException if a step could not be rolled back
    @Override
    public void close() {
        if (closed) {
            return;
        }
        closed = true;
        Attempts<BlockException> attempts = new Attempts<>(BlockException.class);
        try {
            while (!steps.isEmpty()) {
                attempts.make(steps.pop()::undo);
            }
        } finally {
            released.forEach(Drainable::endDrain);
            roots.forEach(Gate::open);
            graph.endChange(this);
            graph.claims().relax(graph.uses().below(reserved));
            kept.forEach(edge -> attempts.make(() -> graph.disconnect(edge)));
            held.forEach(Reopenable.Hold::close);
        }
        try {
            attempts.finish();
        } catch (BlockException e) {
            throw new UncheckedIOException(e);
        }
    }

    /// The lowest node below an edge that has a request in flight.
    private @Nullable Node busy(Gate edge) {
        Node node = graph.target(edge);
        if (node != null) {
            for (Gate child : node.children().values()) {
                if (child.inFlight() > 0) {
                    return busy(child);
                }
            }
        }
        return node;
    }
}
