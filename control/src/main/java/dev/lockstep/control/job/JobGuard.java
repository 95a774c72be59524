package dev.lockstep.control.job;

import dev.lockstep.block.graph.EdgeReport;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.qmp.QmpException;
import java.util.List;

/// Rejects the users of a node that would read wrong data beside a job, or would corrupt its result. A guard knows
/// nodes by name, because a reopen replaces them.
///
/// @hidden
@FunctionalInterface
@SuppressWarnings("InvalidBlockTag")
public interface JobGuard {
    /// Fails if `user`, such as `export 'e0'`, cannot use a node while the job runs.
    void check(Node used, boolean writes, String user) throws QmpException;

    /// Checks the users that exist before the job starts.
    default void checkAll(Graph graph) throws QmpException {
        for (EdgeReport edge : graph.edges()) {
            if (edge.parent() == null) {
                check(edge.target(), edge.writes(), edge.user());
            }
        }
    }

    /// A commit changes what the images between its top and its base show, except through the top.
    ///
    /// @param images the images from the top to the base
    static JobGuard ofCommit(Graph graph, List<Node> images) {
        List<String> names = images.stream().map(Node::name).toList();
        return (used, _, user) -> {
            for (String name : names.subList(1, names.size() - 1)) {
                if (reaches(graph, used, name) && !reaches(graph, used, names.getFirst())) {
                    throw new QmpException(
                            "%s cannot read node '%s' during a commit into '%s', which changes its data. End one of the two first"
                                    .formatted(user, name, names.getLast()));
                }
            }
        };
    }

    /// A mirror is the only writer of its target, unless that is a part of the source.
    static JobGuard ofMirror(Graph graph, Node source, Node target) {
        boolean isSeparate = !graph.isAbove(source, target);
        String name = target.name();
        return (used, writes, user) -> {
            if (isSeparate && writes && reaches(graph, used, name)) {
                throw new QmpException(
                        "Node '%s' cannot be a mirror's target and a writable disk of %s. Choose another node, or end one of the two first"
                                .formatted(name, user));
            }
        };
    }

    private static boolean reaches(Graph graph, Node from, String name) {
        Node node = graph.node(name);
        return node != null && graph.isAbove(from, node);
    }
}
