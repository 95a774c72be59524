package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Access.Sharing;
import dev.lockstep.block.graph.Permissions.Permission;
import java.util.Collection;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.function.Predicate;
import java.util.stream.Stream;

/// Detects writes that would bypass a filter that must see every write. [AccessCheck] covers
/// writers of the filter's own child; this class covers backing images and moved edges.
final class BypassCheck {
    private final Edges edges;

    BypassCheck(Edges edges) {
        this.edges = edges;
    }

    /// The names of the filters that depend on receiving what is written to `node`.
    ///
    /// @param permanentOnly whether to leave out [WriteTracker]s
    Set<String> filtersBelow(Node node, boolean permanentOnly) {
        Set<String> names = new TreeSet<>();
        for (Node each : writtenBy(node)) {
            if (children(each).anyMatch(use -> use.access().sharing() == Sharing.PERMANENT)
                    || (!permanentOnly && each.bare() instanceof WriteTracker tracker && tracker.isTracking())) {
                names.add(each.name());
            }
        }
        return names;
    }

    /// The nodes that receive what is written to `node`. Backing images and a backup's target do not.
    Set<Node> writtenBy(Node node) {
        return reached(node, use -> !use.role().equals("backing") && !use.role().equals("target"));
    }

    /// Checks that writes to `successor` still reach the filters that [#filtersBelow] found.
    void requireReached(Set<String> filters, Node successor) throws BlockException {
        Set<String> reached = filters.isEmpty() ? filters : filtersBelow(successor, false);
        for (String filter : filters) {
            if (!reached.contains(filter)) {
                throw new BlockException(
                        Kind.DENIED,
                        ("Cannot change the graph: writes would bypass node '%s', which must see every write."
                                        + " Apply the change to a node below it, or end its job or replication first")
                                .formatted(filter));
            }
        }
    }

    /// Checks that a new edge changes no backing image below an inserted filter.
    void checkNewWriter(EdgeInfo use) throws BlockException {
        if (changesData(use)) {
            checkBackingWrites(
                    edges.reaching(reached(use.target(), it -> !it.access().readOnly())), List.of(use));
        }
    }

    /// Checks that none of `writers` changes a backing image below one of `filters`.
    ///
    /// @param filters edges, of which only those of inserted filters count
    /// @param writers edges, of which only writable roots count
    void checkBackingWrites(Collection<EdgeInfo> filters, Collection<EdgeInfo> writers) throws BlockException {
        for (EdgeInfo filter :
                filters.stream().filter(EdgeInfo::isOfInsertedFilter).toList()) {
            for (EdgeInfo writer :
                    writers.stream().filter(BypassCheck::changesData).toList()) {
                checkBackingWrites(filter, writer);
            }
        }
    }

    private void checkBackingWrites(EdgeInfo filter, EdgeInfo writer) throws BlockException {
        Set<Node> written = reached(writer.target(), use -> !use.access().readOnly());
        for (Node image : edges.below(Set.of(filter.target()))) {
            Gate edge = image.children().get("backing");
            Node backing = edge == null ? null : edges.target(edge);
            // An overlay that the writer also reaches is a fleecing image: it gets the old data first.
            if (backing != null && written.contains(backing) && !written.contains(image)) {
                throw new BlockException(
                        Kind.DENIED,
                        ("Permission conflict on node '%s': %s writes to it, but it is a backing image of node '%s',"
                                        + " and %s must see every change of that node. End one of the two first")
                                .formatted(
                                        backing.name(),
                                        writer.user(),
                                        filter.target().name(),
                                        filter.title()));
            }
        }
    }

    private static boolean changesData(EdgeInfo use) {
        Access access = use.access();
        return use.isRoot()
                && !access.readOnly()
                && access.sharing() != Sharing.AS_USERS
                && !access.permissions().taken().contains(Permission.WRITE_UNCHANGED);
    }

    private Set<Node> reached(Node from, Predicate<EdgeInfo> followed) {
        return Edges.reached(
                Set.of(from), node -> children(node).filter(followed).toList(), EdgeInfo::target);
    }

    private Stream<EdgeInfo> children(Node node) {
        return node.children().values().stream().flatMap(edge -> Stream.ofNullable(edges.use(edge)));
    }
}
