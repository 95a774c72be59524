package dev.lockstep.control.node;

import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.QuorumEdge;
import dev.lockstep.block.quorum.QuorumDevice;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/// Computes the options that would reopen a node in its current state. Snapshots and jobs may have
/// changed its children since it was opened.
///
/// @param described returns a node's original options; empty if they are unknown
/// @param kept nodes that stay open during the reopen, although they would close with their users
record PresentOptions(Graph graph, Function<Node, Options> described, Set<Node> kept) {
    /// Returns a node's options with its current children.
    Options of(Node node, Options opened) {
        Map<String, Option> present = new LinkedHashMap<>(opened.values());
        present.put("node-name", new Option.Text(node.name()));
        Map<String, Map<String, Option>> lists = new LinkedHashMap<>();
        node.children().forEach((role, edge) -> {
            if (role.startsWith("extents.")) {
                // The image names its extents itself.
                return;
            }
            Node child = graph.target(edge);
            Option option = option(opened, role);
            int dot = role.indexOf('.');
            if (child != null && dot >= 0) {
                lists.computeIfAbsent(role.substring(0, dot), _ -> new LinkedHashMap<>())
                        .put(role, child(child));
            } else if (child != null && (option != null || staysOpen(child))) {
                present.put(role, child(child));
            }
        });
        if (node.bare() instanceof QuorumDevice quorum) {
            // A missing child has no edge, and the edge of a reconnected one is the last.
            Map<String, Option> open = lists.getOrDefault("children", Map.of());
            Map<String, Option> all = new LinkedHashMap<>();
            QuorumEdge.of(quorum)
                    .forEach(edge -> all.put(edge.role(), Objects.requireNonNullElse(edge.options(), Options.EMPTY)));
            all.putAll(open);
            all.remove(QuorumEdge.pendingRole(quorum));
            lists.put("children", all);
            if (quorum.isReshaped()) {
                present.put("vote-threshold", new Option.Whole(quorum.options().threshold()));
            }
        }
        lists.forEach((name, children) -> present.put(name, new Option.Items(List.copyOf(children.values()))));
        return new Options(present);
    }

    /// Returns the option for a child, or null.
    static @Nullable Option option(Options opened, String role) {
        int dot = role.indexOf('.');
        if (dot >= 0 && opened.find(role.substring(0, dot)) instanceof Option.Items(var items)) {
            int index = Integer.parseInt(role.substring(dot + 1));
            return index < items.size() ? items.get(index) : null;
        }
        return opened.find(role);
    }

    /// An inline child closes with its parent, and must be defined again.
    private Option child(Node child) {
        Options own = described.apply(child);
        return staysOpen(child) || own.isEmpty() ? new Option.Text(child.name()) : of(child, own);
    }

    private boolean staysOpen(Node child) {
        return kept.contains(child)
                || !graph.isLeftToUsers(child)
                || graph.users(child).size() > 1;
    }
}
