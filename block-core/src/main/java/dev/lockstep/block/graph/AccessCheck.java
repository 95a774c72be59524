package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Access.Changes;
import dev.lockstep.block.graph.Access.Sharing;
import dev.lockstep.block.graph.Claimable.Claim;
import dev.lockstep.block.graph.Permissions.Permission;
import java.util.EnumSet;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;

/// Detects permission conflicts between the users of a node.
final class AccessCheck {
    private static final Set<Permission> WRITING = EnumSet.of(Permission.WRITE, Permission.RESIZE);

    private final Edges edges;
    private final Map<Node, Boolean> written = new HashMap<>();
    private final Map<Node, Boolean> shared = new HashMap<>();

    /// Creates a check that caches its results, and so serves one state of the edges on one thread.
    AccessCheck(Edges edges) {
        this.edges = edges;
    }

    /// Checks the edges that lead to the given nodes and their descendants. A user affects no other nodes.
    ///
    /// @throws BlockException that names both users
    void checkBelow(Set<Node> nodes) throws BlockException {
        for (Node node : edges.below(nodes)) {
            if (edges.of(node).size() > 1) {
                check(node, edges.of(node));
            }
        }
    }

    /// Checks that no user forbids changes to the given nodes.
    ///
    /// @throws BlockException that names such a user
    void checkTouched(Set<Node> touched) throws BlockException {
        for (EdgeInfo use : edges.reaching(touched)) {
            for (Node node : use.access().changes() == Changes.ANY ? Set.<Node>of() : touched) {
                boolean itself = node.equals(use.asked());
                if (itself ? use.access().changes() == Changes.NONE : isAbove(use.asked(), node, false)) {
                    throw denied(use, "%s does not allow changes to node '%s' or the nodes below it");
                }
            }
        }
    }

    /// Checks that each user above the given nodes that allows only filters still reaches its original node.
    ///
    /// @throws BlockException that names a user that does not
    void checkReached(Set<Node> nodes) throws BlockException {
        for (EdgeInfo use : edges.reaching(nodes)) {
            if (use.access().changes() != Changes.ANY && !isAbove(use.target(), use.asked(), true)) {
                throw denied(use, "%s allows only filters between itself and node '%s'");
            }
        }
    }

    private static BlockException denied(EdgeInfo use, String sentence) {
        return new BlockException(
                Kind.DENIED, sentence.formatted(use.user(), use.asked().name()));
    }

    /// Whether `node` is `below` or an ancestor of it.
    ///
    /// @param filters whether only filters may lie between them
    private boolean isAbove(Node node, Node below, boolean filters) {
        if (node.equals(below)) {
            return true;
        }
        for (EdgeInfo use : edges.of(below)) {
            Node parent = use.parent();
            if (parent != null && (!filters || isOfFilter(use)) && isAbove(node, parent, filters)) {
                return true;
            }
        }
        return false;
    }

    private static boolean isOfFilter(EdgeInfo use) {
        Sharing sharing = use.access().sharing();
        return sharing == Sharing.AS_USERS || sharing == Sharing.EVERY_WRITE || use.isOfInsertedFilter();
    }

    /// Whether a user of a node writes to it.
    boolean isWritten(Node node) {
        return edges.of(node).stream().anyMatch(this::writes);
    }

    /// The image lock that a node's users need. An unused node needs none on its children, unless it is a format,
    /// which excludes other writers of its file.
    Claim claim(Node node) {
        Claim claim = Claim.NOTHING;
        for (EdgeInfo use : edges.of(node)) {
            if (writes(use)) {
                return Claim.WRITE;
            }
            if (use.parent() == null
                    || use.access().sharing() == Sharing.NOBODY
                    || claim(use.parent()) != Claim.NOTHING) {
                claim = Claim.READ;
            }
        }
        return claim;
    }

    EdgeReport report(EdgeInfo use) {
        return new EdgeReport(
                use.parent(),
                use.user(),
                use.role(),
                use.target(),
                writes(use),
                shares(use),
                use.gate(),
                use.parent() == null && use.access().isJob());
    }

    private void check(Node node, List<EdgeInfo> uses) throws BlockException {
        if (uses.stream().flatMap(this::threads).distinct().count() > 1) {
            throw new BlockException(Kind.DENIED, "Cannot change iothread of active block backend");
        }
        checkPermissions(node, uses);
        List<EdgeInfo> writers = uses.stream().filter(this::writes).toList();
        for (EdgeInfo alone : uses.stream().filter(use -> !shares(use)).toList()) {
            for (EdgeInfo writer : writers) {
                if (!writer.equals(alone) && !isOfSameUser(writer, alone)) {
                    throw new BlockException(
                            Kind.DENIED,
                            "Permission conflict on node '%s': permissions '%s' are both required by %s and unshared by %s."
                                    .formatted(
                                            node.name(),
                                            writer.isRoot() ? "write" : "write, resize",
                                            writer.describe(),
                                            alone.describe()));
                }
            }
        }
    }

    /// Checks the additional permissions that users take or deny.
    private void checkPermissions(Node node, List<EdgeInfo> uses) throws BlockException {
        for (EdgeInfo one : uses) {
            Permissions asked = one.access().permissions();
            for (EdgeInfo other : asked.equals(Permissions.NONE) ? List.<EdgeInfo>of() : uses) {
                if (!other.equals(one)) {
                    checkPermissions(node, asked.taken(), one, refused(other), other);
                    checkPermissions(node, taken(other), other, asked.refused(), one);
                }
            }
        }
    }

    private static void checkPermissions(
            Node node, Set<Permission> taken, EdgeInfo taking, Set<Permission> refused, EdgeInfo refusing)
            throws BlockException {
        for (Permission each : taken) {
            if (refused.contains(each)) {
                throw new BlockException(
                        Kind.DENIED,
                        "Permission conflict on node '%s': permissions '%s' are both required by %s and unshared by %s."
                                .formatted(
                                        node.name(),
                                        each.name().toLowerCase(Locale.ROOT).replace('_', '-'),
                                        taking.describe(),
                                        refusing.describe()));
            }
        }
    }

    private Set<Permission> taken(EdgeInfo use) {
        return with(writes(use), use.access().permissions().taken());
    }

    private Set<Permission> refused(EdgeInfo use) {
        return with(!shares(use), use.access().permissions().refused());
    }

    private static Set<Permission> with(boolean writing, Set<Permission> asked) {
        Set<Permission> all = EnumSet.noneOf(Permission.class);
        all.addAll(asked);
        all.addAll(writing ? WRITING : Set.of());
        return all;
    }

    /// The I/O threads that are requested for an edge's target.
    private Stream<String> threads(EdgeInfo use) {
        return use.parent() == null
                ? Stream.ofNullable(use.access().thread())
                : edges.of(use.parent()).stream().flatMap(this::threads);
    }

    /// Whether two roots have the same user, in which case they do not conflict.
    private static boolean isOfSameUser(EdgeInfo one, EdgeInfo other) {
        return one.isRoot() && other.isRoot() && one.user().equals(other.user());
    }

    private boolean writes(EdgeInfo use) {
        Sharing sharing = use.access().sharing();
        boolean asUsers = sharing != Sharing.ANYBODY && sharing != Sharing.NOBODY;
        if (use.access().readOnly() || !asUsers) {
            return !use.access().readOnly();
        }
        Node parent = use.parent();
        if (parent == null) {
            return false;
        }
        Boolean known = written.get(parent);
        if (known == null) {
            known = edges.of(parent).stream().anyMatch(this::writes);
            written.put(parent, known);
        }
        return known;
    }

    /// Whether a node that is in use reads from a filter, as `snapshot-access` does.
    private boolean isObserved(Node filter) {
        return edges.of(filter).stream()
                .anyMatch(use -> use.parent() != null
                        && use.access().isEquivalent(Access.shared(true))
                        && !edges.of(use.parent()).isEmpty());
    }

    private boolean shares(EdgeInfo use) {
        Node parent = use.parent();
        if (use.access().sharing() == Sharing.EVERY_WRITE) {
            return !writes(use) && (parent == null || !isObserved(parent));
        }
        if (use.access().sharing() != Sharing.AS_USERS || parent == null) {
            return use.access().sharing() == Sharing.ANYBODY || use.access().sharing() == Sharing.AS_USERS;
        }
        Boolean known = shared.get(parent);
        if (known == null) {
            known = edges.of(parent).stream().allMatch(this::shares);
            shared.put(parent, known);
        }
        return known;
    }
}
