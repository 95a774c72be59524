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

/// The edges of a [Graph], which alone changes them, under its lock. Looking at them never waits.
final class Edges {
    static final Comparator<Use> NEWEST_FIRST =
            Comparator.comparingLong(Use::number).reversed();

    private final Map<Gate, Use> uses = new ConcurrentHashMap<>();
    private long added;

    /// Adds a root.
    ///
    /// @throws BlockException if another user of the node does not agree; then it is not added
    void add(Gate edge, Node target, String user, String purpose, Access access) throws BlockException {
        Use use = new Use(added++, edge, target, null, user, purpose, access, target);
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

    /// Where a new root of a node leads: to the filters that have to see what it writes, if it allows that.
    Node entry(Node node, Access access) {
        for (Use use : of(node)) {
            if (use.parent() != null
                    && use.isOfInsertedFilter()
                    && !access.readOnly()
                    && access.sharing() == Sharing.ANYBODY
                    && access.changes() == Access.Changes.ANY) {
                return entry(use.parent(), access);
            }
        }
        return node;
    }

    /// Returns what the edge was, or null if it is none of these.
    @Nullable
    Use remove(Gate edge) {
        return uses.remove(edge);
    }

    /// Gives an edge to a node, or makes it a root.
    void own(Gate edge, @Nullable Node parent) {
        uses.computeIfPresent(edge, (_, use) -> use.ownedBy(parent));
    }

    /// Has the user of an edge allow other changes than before.
    void allow(Gate edge, Access.Changes changes) {
        uses.computeIfPresent(edge, (_, use) -> use.with(use.access().allowing(changes)));
    }

    /// Has the edge from a filter to a node be shared in another way, if there is such an edge.
    private void share(Node filter, Node node, Sharing before, Sharing after) {
        for (Use use : of(node)) {
            if (filter.equals(use.parent()) && use.access().sharing() == before) {
                uses.put(use.gate(), use.with(use.access().sharedAs(after)));
            }
        }
    }

    /// Has edges lead to another node, which puts a filter in or takes it out if one is above the other.
    ///
    /// @throws BlockException if its users do not agree; then they lead where they did
    void lead(Collection<Gate> edges, Node from, Node target) throws BlockException {
        Map<Gate, Use> before = new HashMap<>(uses);
        boolean _ = before.values()
                .removeIf(use ->
                        !edges.contains(use.gate()) && !from.equals(use.parent()) && !target.equals(use.parent()));
        edges.forEach(edge -> uses.computeIfPresent(edge, (_, use) -> use.leadingTo(target)));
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

    /// Has those who asked for one node ask for another.
    void succeed(Node before, Node after) {
        uses.replaceAll((_, use) -> use.asked().equals(before) ? use.askingFor(after) : use);
    }

    BypassCheck bypass() {
        return new BypassCheck(this);
    }

    @Nullable
    Use use(Gate edge) {
        return uses.get(edge);
    }

    Collection<Use> all() {
        return uses.values();
    }

    /// Whether an edge is a root of this graph.
    boolean isRoot(Gate edge) {
        Use use = uses.get(edge);
        return use != null && use.parent() == null;
    }

    @Nullable
    Node target(Gate edge) {
        Use use = uses.get(edge);
        return use == null ? null : use.target();
    }

    /// The edges that lead to a node, the newest first.
    List<Use> of(Node node) {
        return uses.values().stream()
                .filter(use -> use.target().equals(node))
                .sorted(NEWEST_FIRST)
                .toList();
    }

    /// What the users of a node need it for at this moment. A bitmap that records would miss what
    /// other programs write.
    Claim claim(Node node) {
        Claim needed = AccessCheck.claim(node, uses.values());
        return needed == Claim.NOTHING && above(Set.of(node)).stream().anyMatch(Node::isRecording)
                ? Claim.READ
                : needed;
    }

    /// The nodes themselves and all that can be reached from them.
    Set<Node> below(Set<Node> nodes) {
        return reached(
                nodes, each -> each.children().values().stream().flatMap(edge -> Stream.ofNullable(target(edge))));
    }

    /// The nodes themselves and all from which they can be reached.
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
