package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Access.Sharing;
import dev.lockstep.block.graph.Claimable.Claim;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.Comparator;
import java.util.Deque;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Function;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The edges of a [Graph]. They are changed under `lock` and can be read without it. The caller holds the graph's lock
/// for a change that is checked.
final class Edges {
    private static final Comparator<EdgeInfo> NEWEST_FIRST =
            Comparator.comparingLong(EdgeInfo::number).reversed();

    private final ReentrantLock lock = new ReentrantLock();
    private final Map<Gate, EdgeInfo> uses = new ConcurrentHashMap<>();

    /// The values of `uses` by their target, the newest first. The lists are immutable and not empty.
    private final Map<Node, List<EdgeInfo>> byTarget = new ConcurrentHashMap<>();

    private long added;

    /// Adds a root edge.
    ///
    /// @throws BlockException if it conflicts with another user; it is then not added
    void add(Gate edge, Node target, String user, String purpose, Access access) throws BlockException {
        EdgeInfo use = new EdgeInfo(added++, edge, target, null, user, purpose, access, target);
        put(use);
        try {
            new AccessCheck(this).checkBelow(Set.of(target));
            bypass().checkNewWriter(use);
            bypass().checkBackingWrites(List.of(use), uses.values());
        } catch (BlockException e) {
            EdgeInfo _ = remove(edge);
            throw e;
        }
    }

    /// Adds an edge or replaces its description. A reader always finds the edge at its old or its new target.
    private void put(EdgeInfo use) {
        lock.lock();
        try {
            EdgeInfo old = uses.put(use.gate(), use);
            index(use.target(), use.gate(), use);
            if (old != null && !old.target().equals(use.target())) {
                index(old.target(), use.gate(), null);
            }
        } finally {
            lock.unlock();
        }
    }

    private void index(Node target, Gate edge, @Nullable EdgeInfo use) {
        List<EdgeInfo> list = new ArrayList<>(of(target));
        list.removeIf(it -> it.gate().equals(edge));
        if (use != null) {
            list.add(-Collections.binarySearch(list, use, NEWEST_FIRST) - 1, use);
        }
        byTarget.compute(target, (_, _) -> list.isEmpty() ? null : List.copyOf(list));
    }

    private void update(Gate edge, UnaryOperator<EdgeInfo> change) {
        lock.lock();
        try {
            Optional.ofNullable(uses.get(edge)).map(change).ifPresent(this::put);
        } finally {
            lock.unlock();
        }
    }

    /// The node that a new root connects to. A shared writer is routed through the filters that must see its
    /// writes.
    Node entry(Node node, Access access) {
        for (EdgeInfo use : of(node)) {
            if (use.parent() != null
                    && (use.isOfInsertedFilter()
                            || (use.parent().bare() instanceof WriteGuard && !access.isEquivalent(Access.committing())))
                    && !access.readOnly()
                    && access.sharing() == Sharing.ANYBODY
                    && access.changes() == Access.Changes.ANY) {
                return entry(use.parent(), access);
            }
        }
        return node;
    }

    /// Removes an edge and returns its description, or null if it is unknown.
    @Nullable
    EdgeInfo remove(Gate edge) {
        lock.lock();
        try {
            EdgeInfo use = uses.remove(edge);
            if (use != null) {
                index(use.target(), edge, null);
            }
            return use;
        } finally {
            lock.unlock();
        }
    }

    /// Sets the parent of an edge; null makes it a root.
    void own(Gate edge, @Nullable Node parent) {
        update(edge, use -> use.ownedBy(parent));
    }

    /// Sets the graph changes that an edge's user allows.
    void allow(Gate edge, Access.Changes changes) {
        update(edge, use -> use.with(use.access().allowing(changes)));
    }

    /// Changes the sharing mode of the edge from `filter` to `node`, if there is one.
    private void share(Node filter, Node node, Sharing before, Sharing after) {
        for (EdgeInfo use : of(node)) {
            if (filter.equals(use.parent()) && use.access().sharing() == before) {
                put(use.with(use.access().sharedAs(after)));
            }
        }
    }

    /// Redirects edges to another node. If one of the two nodes is a filter above the other, this inserts or
    /// removes it.
    ///
    /// @throws BlockException if users conflict; the edges are then unchanged
    void redirect(Collection<Gate> edges, Node from, Node target) throws BlockException {
        List<EdgeInfo> before = Stream.of(
                        edges, from.children().values(), target.children().values())
                .flatMap(Collection::stream)
                .flatMap(edge -> Stream.ofNullable(use(edge)))
                .toList();
        Set<Node> changed = Set.copyOf(List.of(from, target));
        edges.forEach(edge -> update(edge, use -> use.withTarget(target)));
        share(target, from, Sharing.EVERY_WRITE, Sharing.INSERTED);
        share(from, target, Sharing.INSERTED, Sharing.EVERY_WRITE);
        try {
            new AccessCheck(this).checkBelow(changed);
            new AccessCheck(this).checkReached(changed);
            bypass().checkBackingWrites(
                            of(from).stream()
                                    .filter(use -> target.equals(use.parent()))
                                    .toList(),
                            uses.values());
        } catch (BlockException e) {
            before.forEach(this::put);
            throw e;
        }
    }

    /// Records that edges made for `before` now count as made for `after`.
    void succeed(Node before, Node after) {
        uses.values().stream()
                .filter(use -> use.asked().equals(before))
                .forEach(use -> update(use.gate(), it -> it.withRequested(after)));
    }

    BypassCheck bypass() {
        return new BypassCheck(this);
    }

    @Nullable
    EdgeInfo use(Gate edge) {
        return uses.get(edge);
    }

    Collection<EdgeInfo> all() {
        return uses.values();
    }

    /// Whether an edge is a root of this graph.
    boolean isRoot(Gate edge) {
        EdgeInfo use = uses.get(edge);
        return use != null && use.parent() == null;
    }

    @Nullable
    Node target(Gate edge) {
        EdgeInfo use = uses.get(edge);
        return use == null ? null : use.target();
    }

    /// The edges that lead to a node, the newest first.
    List<EdgeInfo> of(Node node) {
        return byTarget.getOrDefault(node, List.of());
    }

    /// The edges that lead to the given nodes or to their ancestors.
    List<EdgeInfo> reaching(Set<Node> nodes) {
        return above(nodes).stream().flatMap(node -> of(node).stream()).toList();
    }

    /// The image lock that a node needs now. An enabled bitmap needs one, since it would miss the writes of other
    /// processes.
    Claim claim(Node node) {
        Claim needed = new AccessCheck(this).claim(node);
        return needed == Claim.NOTHING && above(Set.of(node)).stream().anyMatch(Node::isRecording)
                ? Claim.READ
                : needed;
    }

    /// The given nodes and their descendants.
    Set<Node> below(Set<Node> nodes) {
        return reached(nodes, node -> node.children().values(), this::target);
    }

    /// The given nodes and their ancestors.
    Set<Node> above(Set<Node> nodes) {
        return reached(nodes, this::of, EdgeInfo::parent);
    }

    /// Returns some nodes and all that their links lead to. Opening a chain calls this for each image, so it uses no
    /// streams.
    ///
    /// @param end returns where a link leads, or null if it is not followed
    static <L> Set<Node> reached(Set<Node> from, Function<Node, Collection<L>> links, Function<L, @Nullable Node> end) {
        Set<Node> found = new HashSet<>(from);
        Deque<Node> open = new ArrayDeque<>(from);
        while (!open.isEmpty()) {
            for (L link : links.apply(open.remove())) {
                Node next = end.apply(link);
                if (next != null && found.add(next)) {
                    open.add(next);
                }
            }
        }
        return found;
    }
}
