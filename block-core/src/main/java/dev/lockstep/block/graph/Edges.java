package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Access.Sharing;
import dev.lockstep.block.graph.Claimable.Claim;
import java.util.ArrayDeque;
import java.util.Collection;
import java.util.Comparator;
import java.util.Deque;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Function;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The edges of a [Graph]. They are changed under the graph's lock and can be read without it.
final class Edges {
    static final Comparator<EdgeInfo> NEWEST_FIRST =
            Comparator.comparingLong(EdgeInfo::number).reversed();

    private final Map<Gate, EdgeInfo> uses = new ConcurrentHashMap<>();
    private long added;

    /// Adds a root edge.
    ///
    /// @throws BlockException if it conflicts with another user; it is then not added
    void add(Gate edge, Node target, String user, String purpose, Access access) throws BlockException {
        EdgeInfo use = new EdgeInfo(added++, edge, target, null, user, purpose, access, target);
        uses.put(edge, use);
        try {
            AccessCheck.check(uses.values());
            bypass().checkBackingWrites(uses.values(), List.of(use));
            bypass().checkBackingWrites(List.of(use), uses.values());
        } catch (BlockException e) {
            uses.remove(edge);
            throw e;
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
        return uses.remove(edge);
    }

    /// Sets the parent of an edge; null makes it a root.
    void own(Gate edge, @Nullable Node parent) {
        uses.computeIfPresent(edge, (_, use) -> use.ownedBy(parent));
    }

    /// Sets the graph changes that an edge's user allows.
    void allow(Gate edge, Access.Changes changes) {
        uses.computeIfPresent(edge, (_, use) -> use.with(use.access().allowing(changes)));
    }

    /// Changes the sharing mode of the edge from `filter` to `node`, if there is one.
    private void share(Node filter, Node node, Sharing before, Sharing after) {
        for (EdgeInfo use : of(node)) {
            if (filter.equals(use.parent()) && use.access().sharing() == before) {
                uses.put(use.gate(), use.with(use.access().sharedAs(after)));
            }
        }
    }

    /// Redirects edges to another node. If one of the two nodes is a filter above the other, this inserts or
    /// removes it.
    ///
    /// @throws BlockException if users conflict; the edges are then unchanged
    void redirect(Collection<Gate> edges, Node from, Node target) throws BlockException {
        Map<Gate, EdgeInfo> before = new HashMap<>(uses);
        boolean _ = before.values()
                .removeIf(use ->
                        !edges.contains(use.gate()) && !from.equals(use.parent()) && !target.equals(use.parent()));
        edges.forEach(edge -> uses.computeIfPresent(edge, (_, use) -> use.withTarget(target)));
        share(target, from, Sharing.EVERY_WRITE, Sharing.INSERTED);
        share(from, target, Sharing.INSERTED, Sharing.EVERY_WRITE);
        try {
            AccessCheck.check(uses.values());
            AccessCheck.checkReached(uses.values());
            bypass().checkBackingWrites(
                            of(from).stream()
                                    .filter(use -> target.equals(use.parent()))
                                    .toList(),
                            uses.values());
        } catch (BlockException e) {
            uses.putAll(before);
            throw e;
        }
    }

    /// Records that edges made for `before` now count as made for `after`.
    void succeed(Node before, Node after) {
        uses.replaceAll((_, use) -> use.asked().equals(before) ? use.withRequested(after) : use);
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
        return uses.values().stream()
                .filter(use -> use.target().equals(node))
                .sorted(NEWEST_FIRST)
                .toList();
    }

    /// The image lock that a node needs now. An enabled bitmap needs one, since it would miss the writes of other
    /// processes.
    Claim claim(Node node) {
        Claim needed = AccessCheck.claim(node, uses.values());
        return needed == Claim.NOTHING && above(Set.of(node)).stream().anyMatch(Node::isRecording)
                ? Claim.READ
                : needed;
    }

    /// The given nodes and their descendants.
    Set<Node> below(Set<Node> nodes) {
        return reached(
                nodes, each -> each.children().values().stream().flatMap(edge -> Stream.ofNullable(target(edge))));
    }

    /// The given nodes and their ancestors.
    Set<Node> above(Set<Node> nodes) {
        return reached(nodes, each -> of(each).stream().flatMap(use -> Stream.ofNullable(use.parent())));
    }

    static Set<Node> reached(Set<Node> from, Function<Node, Stream<Node>> next) {
        Set<Node> found = new HashSet<>(from);
        Deque<Node> open = new ArrayDeque<>(from);
        while (!open.isEmpty()) {
            next.apply(open.remove()).filter(found::add).forEach(open::add);
        }
        return found;
    }
}
