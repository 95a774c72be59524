package dev.lockstep.control;

import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Options;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.JsonOptions;
import java.util.Map;
import java.util.Set;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/// How a command line would name what a node holds: its file, or else `json:{...}` with all that it
/// takes to open it.
///
/// @param options with which a node was opened; empty for one that came with another
record NodeNames(Graph graph, Function<Node, Options> options) {
    /// What every node takes, and what does not tell one disk from another.
    static final Set<String> COMMON =
            Set.of("node-name", "read-only", "auto-read-only", "force-share", "discard", "detect-zeroes", "cache");

    static boolean isFilter(Node node) {
        return Drivers.isFilter(node.driver());
    }

    /// The image below one, or what a filter is put on; null if there is none.
    static @Nullable Node below(Graph graph, Node node) {
        Gate edge = node.children().get(isFilter(node) ? "file" : "backing");
        return edge == null ? null : graph.target(edge);
    }

    String of(Node node) {
        if (!node.filename().isEmpty() && !isFilter(node)) {
            return node.filename();
        }
        Options whole = whole(node);
        return whole.values().size() == 1 && node.driver().startsWith("null-")
                ? node.driver() + "://"
                : "json:" + JsonOptions.text(whole);
    }

    private Options whole(Node node) {
        Options whole = options.apply(node).with("driver", node.driver());
        for (String common : COMMON) {
            whole = whole.without(common);
        }
        if (node.children().isEmpty() && !node.filename().isEmpty()) {
            whole = whole.with("filename", node.filename());
        }
        for (Map.Entry<String, Gate> child : node.children().entrySet()) {
            Node target = graph.target(child.getValue());
            int dot = child.getKey().indexOf('.');
            String list = dot < 0 ? "" : child.getKey().substring(0, dot);
            if (!(whole.find(list) instanceof Options)) {
                whole = whole.without(list);
            }
            if (target != null) {
                whole = whole.with(child.getKey(), whole(target));
            }
        }
        return whole;
    }
}
