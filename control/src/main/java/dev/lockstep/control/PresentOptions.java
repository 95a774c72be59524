package dev.lockstep.control;

import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/// With which options a node can be opened again as it is: since it was opened, snapshots and the
/// like may have led its edges elsewhere.
///
/// @param described how a node was opened; empty if nobody described it
/// @param kept nodes that stay open meanwhile though they belong to their users
record PresentOptions(Graph graph, Function<Node, Options> described, Set<Node> kept) {
    /// The options of a node, with the children that it has now.
    Options of(Node node, Options opened) {
        Map<String, Option> present = new LinkedHashMap<>(opened.values());
        present.put("node-name", new Option.Text(node.name()));
        Map<String, Map<String, Option>> lists = new LinkedHashMap<>();
        node.children().forEach((role, edge) -> {
            Node child = graph.target(edge);
            Option said = said(opened, role);
            int dot = role.indexOf('.');
            if (child != null && dot >= 0) {
                lists.computeIfAbsent(role.substring(0, dot), _ -> new LinkedHashMap<>())
                        .put(role, child(child));
            } else if (child != null && (said != null || staysOpen(child))) {
                present.put(role, child(child));
            }
        });
        lists.forEach((name, children) -> present.put(name, new Option.Items(List.copyOf(children.values()))));
        return new Options(present);
    }

    /// What options say of a child.
    static @Nullable Option said(Options opened, String role) {
        int dot = role.indexOf('.');
        if (dot >= 0 && opened.find(role.substring(0, dot)) instanceof Option.Items(var items)) {
            int index = Integer.parseInt(role.substring(dot + 1));
            return index < items.size() ? items.get(index) : null;
        }
        return opened.find(role);
    }

    /// A child that was described within its parent is closed with it, and has to be described
    /// again.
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
