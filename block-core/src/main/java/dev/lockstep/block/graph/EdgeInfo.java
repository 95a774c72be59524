package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// The graph's description of an edge.
///
/// @param number increases with each new edge
/// @param target the node that it leads to
/// @param parent the node that owns it; null for a root
/// @param user the user of a root, for messages: `export 'e0'`
/// @param purpose `root`, or the role that the edge will have for a new parent
/// @param asked the node for which it was made
record EdgeInfo(
        long number,
        Gate gate,
        Node target,
        @Nullable Node parent,
        String user,
        String purpose,
        Access access,
        Node asked) {
    EdgeInfo withTarget(Node other) {
        return new EdgeInfo(number, gate, other, parent, user, purpose, access, asked);
    }

    EdgeInfo ownedBy(@Nullable Node node) {
        return new EdgeInfo(number, gate, target, node, user, purpose, access, asked);
    }

    EdgeInfo withRequested(Node other) {
        return new EdgeInfo(number, gate, target, parent, user, purpose, access, other);
    }

    EdgeInfo with(Access other) {
        return new EdgeInfo(number, gate, target, parent, user, purpose, other, asked);
    }

    /// Whether this is the edge from a filter that is in the write path to the node that it watches.
    boolean isOfInsertedFilter() {
        return access.sharing() == Access.Sharing.INSERTED || access.sharing() == Access.Sharing.PERMANENT;
    }

    /// Whether the edge has no parent and will not get one.
    boolean isRoot() {
        return parent == null && purpose.equals("root");
    }

    /// The error for an attempt to remove a node that is in use.
    static BlockException refusal(Node node, List<EdgeInfo> uses) {
        for (EdgeInfo use : uses) {
            if (use.parent() != null && use.role().equals("backing")) {
                return new BlockException(
                        Kind.INVALID,
                        "Node '%s' is busy: node is used as backing hd of '%s'"
                                .formatted(node.name(), use.parent().name()));
            }
        }
        return new BlockException(
                Kind.INVALID,
                "Node %s is in use by %s".formatted(node.name(), uses.getFirst().title()));
    }

    /// The edge's user, for messages.
    String title() {
        if (parent == null) {
            return user;
        }
        return "node '%s' (as its '%s')".formatted(parent.name(), role());
    }

    /// The edge's user, target and role, for messages.
    String describe() {
        return "%s (uses node '%s' as '%s' child)"
                .formatted(
                        parent == null ? user : "node '%s'".formatted(parent.name()),
                        target.name(),
                        parent == null ? purpose : role());
    }

    /// The target's role for the parent; empty for a root.
    String role() {
        return parent == null
                ? ""
                : parent.children().entrySet().stream()
                        .filter(child -> child.getValue().equals(gate))
                        .map(Map.Entry::getKey)
                        .findFirst()
                        .orElse("child");
    }
}
