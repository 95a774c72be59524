package dev.lockstep.control.job;

import dev.lockstep.block.graph.EdgeReport;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.control.lookup.NodeNames;
import dev.lockstep.qmp.QmpException;
import java.util.List;
import java.util.Set;
import java.util.function.Predicate;
import java.util.stream.Stream;

/// Rejects the users of a node that would read wrong data beside a job, or would corrupt its result. A guard knows
/// nodes by name, because a reopen replaces them.
@FunctionalInterface
@SuppressWarnings("InvalidBlockTag")
public interface JobGuard {
    /// Fails if `user`, such as `export 'e0'`, cannot use a node while the job runs.
    void check(Node used, boolean writes, String user) throws QmpException;

    /// Checks the users that exist before the job starts.
    default void checkAll(Graph graph, List<Gate> exempt) throws QmpException {
        for (EdgeReport edge : graph.edges()) {
            if (edge.parent() == null && exempt.stream().noneMatch(it -> it.equals(edge.gate()))) {
                check(edge.target(), edge.writes(), edge.user());
            }
        }
    }

    /// A commit changes what its base and the images above that show, except through its top.
    ///
    /// @param images the images from the top to the base
    static JobGuard ofCommit(Graph graph, List<Node> images) {
        List<String> names = images.stream().map(Node::name).toList();
        boolean isPreserved = !backupEdges(graph, images.getLast()).isEmpty();
        return (used, _, user) -> {
            // A backup of the base receives the old data, and its fleecing image shows that.
            boolean mayRead =
                    isPreserved && !NodeNames.belowFilters(graph, used).name().equals(names.getLast());
            for (String name : names.subList(1, names.size() - (mayRead ? 1 : 0))) {
                if (reaches(graph, used, name) && !reaches(graph, used, names.getFirst())) {
                    throw new QmpException(
                            "%s cannot read node '%s' during a commit into '%s', which changes its data. End one of the two first"
                                    .formatted(user, name, names.getLast()));
                }
            }
        };
    }

    /// Returns the edges of a node's copy-before-write filters and jobs; none if it has no such filter.
    static List<Gate> backupEdges(Graph graph, Node node) {
        List<EdgeReport> edges = graph.edges().stream()
                .filter(edge -> NodeNames.belowFilters(graph, edge.target()).equals(node))
                .toList();
        Predicate<EdgeReport> isOfFilter = edge -> edge.target().equals(node)
                && edge.parent() != null
                && edge.parent().driver().equals("copy-before-write");
        return edges.stream().noneMatch(isOfFilter)
                ? List.of()
                : edges.stream()
                        .filter(isOfFilter.or(EdgeReport::isJob))
                        .flatMap(edge -> Stream.ofNullable(edge.gate()))
                        .toList();
    }

    /// A mirror or a backup is the only writer of its target, unless that is a part of the source.
    static JobGuard ofCopy(Graph graph, Node source, Node target) {
        boolean isSeparate = !graph.isAbove(source, target);
        List<String> names = storageOf(graph, target).stream().map(Node::name).toList();
        return (used, writes, user) -> {
            if (isSeparate && writes && shows(graph, used, names)) {
                throw new QmpException(
                        "Node '%s' cannot be a job's target and the disk of %s. Choose another node, or end one of the two first"
                                .formatted(names.getFirst(), user));
            }
        };
    }

    /// Returns a node and those below it that hold the same bytes, such as the file of a raw image.
    static List<Node> storageOf(Graph graph, Node node) {
        Stream<Node> below = children(graph, node, Set.of("backing", "target"))
                .filter(child -> child.device().size() == node.device().size())
                .flatMap(child -> storageOf(graph, child).stream());
        return Stream.concat(Stream.of(node), below).toList();
    }

    /// A disk does not show the target of its backup.
    private static boolean shows(Graph graph, Node node, List<String> names) {
        return names.contains(node.name())
                || children(graph, node, Set.of("target")).anyMatch(child -> shows(graph, child, names));
    }

    private static Stream<Node> children(Graph graph, Node node, Set<String> omittedRoles) {
        return node.children().entrySet().stream()
                .filter(child -> !omittedRoles.contains(child.getKey()))
                .flatMap(child -> Stream.ofNullable(graph.target(child.getValue())));
    }

    private static boolean reaches(Graph graph, Node from, String name) {
        Node node = graph.node(name);
        return node != null && graph.isAbove(from, node);
    }
}
