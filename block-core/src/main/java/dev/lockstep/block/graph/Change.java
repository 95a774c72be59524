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
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// A change of some nodes while they are in use, made by [Graph#change]. Until it is closed, no
/// request is in flight at or below any root above them; requests that come meanwhile wait, and
/// find the new graph. Belongs to the thread that began it.
///
/// ```java
/// try (Change change = graph.change(Duration.ofSeconds(5), disk, filter)) {
///     change.replace(disk, filter); // all that used the disk uses the filter, which uses the disk
///     change.commit();
/// }
/// ```
///
/// What was not committed is undone by closing it.
@SuppressWarnings("deprecation")
public final class Change extends Graph.Drain {
    /// Opens a device anew.
    @FunctionalInterface
    public interface Opening {
        /// Opens it, and adds it to the graph under the name that it had.
        Node open() throws BlockException;
    }

    /// A node that is opened with other options.
    ///
    /// @param again opens it as it is to be
    /// @param back opens it as it was
    public record Reopening(Node node, Opening again, Opening back) {}

    /// Takes back one step.
    @FunctionalInterface
    public interface Undoing {
        /// Takes it back. No request is in flight.
        void undo() throws BlockException;
    }

    private final Graph graph;
    private final Thread thread = Thread.currentThread();
    private final Set<Node> reserved;
    private final Set<Gate> roots;
    private final long deadline;
    private final Deque<Undoing> steps = new ArrayDeque<>();

    /// What gives way to another node of its name.
    private final Set<Node> succeeded = new HashSet<>();

    /// What holds nothing back until the end.
    private final Set<Drainable> released = new HashSet<>();

    private final List<Gate> kept = new ArrayList<>();

    /// Children of the nodes that this change reopens. Guarded by the graph's lock.
    private final Set<Node> detached = new HashSet<>();

    /// What closed devices stood on.
    private final List<Reopenable.Hold> held = new ArrayList<>();

    private boolean closed;

    /// @param reserved what nobody else may change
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

    boolean isMine() {
        return thread.equals(Thread.currentThread());
    }

    boolean succeeds(Node node) {
        return succeeded.contains(node);
    }

    /// Waits for the requests in flight.
    void drain(Duration patience) throws BlockException {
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
                        "node '%s' did not come to rest within %d ms, so nothing was changed"
                                .formatted(busy == null ? "" : busy.name(), patience.toMillis()));
            }
        }
    }

    private void release(Node node) {
        if (node.bare() instanceof Drainable drainable && released.add(drainable)) {
            drainable.beginDrain();
        }
    }

    /// Leads every edge of `before` to `after`, except those of `after` and of what is below it. So
    /// a filter above a node is put in, and taken out the other way round.
    ///
    /// @throws BlockException if their sizes differ or their users do not agree; then nothing has
    ///     changed
    public void replace(Node before, Node after) throws BlockException {
        replace(before, after, Set.of());
    }

    /// The same, but for some edges.
    public void replace(Node before, Node after, Collection<Gate> staying) throws BlockException {
        Set<Node> below = graph.below(after);
        List<Gate> moved = new ArrayList<>();
        for (Use use : graph.uses().of(before)) {
            boolean above = use.parent() == null || !below.contains(use.parent());
            if (above && !kept.contains(use.gate()) && !staying.contains(use.gate())) {
                moved.add(use.gate());
            }
        }
        if (moved.stream().anyMatch(edge -> !edge.capabilities().readOnly())) {
            BypassCheck bypass = graph.uses().bypass();
            bypass.requireReached(bypass.filtersBelow(before, false), after);
        }
        lead(moved, before, after);
        steps.push(() -> lead(moved, after, before));
    }

    /// Gives a node one more edge, which is a root so far.
    ///
    /// @throws BlockException if it leads to what is above the node
    public void addChild(Node parent, String role, Gate edge) throws BlockException {
        Node target = graph.target(edge);
        if (target != null && graph.below(target).contains(parent)) {
            throw new BlockException(
                    Kind.INVALID,
                    "node '%s' uses node '%s' already, which cannot use it in turn"
                            .formatted(target.name(), parent.name()));
        }
        own(parent, role, edge);
        steps.push(() -> disown(parent, role, edge));
    }

    /// Takes an edge from a node. It is a root again, and whoever has it disconnects it when this
    /// change is over.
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

    /// What a device can do may depend on its children, and edges ask only once.
    private void refresh(Node node) throws BlockException {
        for (Use use : graph.uses().of(node)) {
            put(use.gate(), node);
        }
    }

    /// Keeps a node open until this change is over, also if nobody uses it meanwhile.
    public void keep(Node node) throws BlockException {
        kept.add(graph.attach(node, "a change of the graph", "root", Access.shared(true)));
        graph.noteDetached(this, List.of(kept.getLast()));
    }

    /// Closes a node's device and opens it with other options. The old one is closed first, because
    /// two would contend for one file; so if the new one cannot be opened, the old one is opened
    /// again.
    ///
    /// @param again opens it as it is to be
    /// @param back opens it as it was
    /// @throws BlockException if it cannot be opened as asked; then it is as it was. If that cannot
    ///     be either, its users' requests fail from now on
    public Node reopen(Node node, Opening again, Opening back) throws BlockException {
        return reopen(List.of(new Reopening(node, again, back))).getFirst();
    }

    /// Does the same with several nodes, in the order in which they can be opened. All are closed
    /// before the first is opened, so they can exchange their files. Files stay the same, whatever
    /// became of their names.
    public List<Node> reopen(List<Reopening> described) throws BlockException {
        List<Reopening> asked = new ArrayList<>();
        for (Reopening each : described) {
            asked.add(holding(each));
        }
        List<Boolean> written = new ArrayList<>();
        for (Reopening each : asked) {
            boolean writable = !each.node().device().capabilities().readOnly();
            if (writable) {
                each.node().device().flush();
            }
            written.add(
                    writable && AccessCheck.isWritten(each.node(), graph.uses().all()));
        }
        List<String> order = graph.nodes().stream().map(Node::name).toList();
        BypassCheck bypass = graph.uses().bypass();
        Map<Reopening, Set<String>> filters = new HashMap<>();
        asked.forEach(each -> filters.put(each, bypass.filtersBelow(each.node(), false)));
        List<Reopening> retired = new ArrayList<>();
        Map<Reopening, Node> opened = new HashMap<>();
        try {
            // What closes may still write to what it stands on.
            for (Reopening each : fromTheTop(asked)) {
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

    /// Holds what is closed with a node, the nearest first: that is what a name means which two
    /// have.
    private Reopening holding(Reopening asked) throws BlockException {
        Reopening holding = asked;
        Deque<Node> closing = new ArrayDeque<>(List.of(asked.node()));
        while (!closing.isEmpty()) {
            Node node = closing.remove();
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

    private List<Reopening> fromTheTop(List<Reopening> asked) {
        Map<Reopening, Integer> below = new HashMap<>();
        asked.forEach(each -> below.put(each, graph.below(each.node()).size()));
        return asked.stream()
                .sorted(Comparator.comparing(below::get, Comparator.reverseOrder()))
                .toList();
    }

    /// Opens what was closed as it was, whatever fails.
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

    /// Closes the device of a node, which has failed, and opens it anew.
    void renew(Node node, Opening anew) throws BlockException {
        try {
            retire(node);
        } catch (BlockException _) {
            // What has failed need not end well.
        }
        restore(node, anew);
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
            lead(graph.uses().of(node).stream().map(Use::gate).toList(), node, opened);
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

    private void lead(Collection<Gate> edges, Node before, Node after) throws BlockException {
        graph.lead(edges, before, after);
        List<Gate> done = new ArrayList<>();
        try {
            boolean _ = graph.claims().update(graph.below(after));
            for (Gate edge : edges) {
                put(edge, after);
                done.add(edge);
            }
        } catch (BlockException e) {
            graph.lead(edges, after, before);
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
                throw new BlockException(Kind.TIMEOUT, "node '%s' did not come to rest".formatted(node.name()));
            }
            if (!edge.accepts(node.device())) {
                throw new BlockException(
                        Kind.INVALID,
                        "node '%s' has %d bytes, and what it is to replace has %d"
                                .formatted(node.name(), node.device().size(), edge.size()));
            }
            edge.replace(node);
        } finally {
            edge.open();
        }
    }

    /// Has everything above the nodes learn their length, after one was resized.
    public void remeasure() {
        roots.forEach(Gate::remeasure);
        // An image has a length of its own, and does not ask for that of the one below.
        reserved.stream()
                .map(node -> node.children().get("backing"))
                .filter(Objects::nonNull)
                .forEach(Gate::remeasure);
    }

    /// Has something that was done to the nodes' contents taken back too, in its turn, unless all
    /// is kept.
    public void orElse(Undoing step) {
        steps.push(step);
    }

    /// A way to a node for whoever makes this change, which lets nobody else through. What is
    /// written there counts for the node as everywhere.
    public Gate gate(Node node) {
        return new Gate(node, false);
    }

    /// Keeps what was changed.
    public void commit() {
        steps.clear();
    }

    /// Undoes what was not committed, and lets requests in again.
    ///
    /// @throws UncheckedIOException if a step could not be undone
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
