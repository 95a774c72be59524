package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;
import java.util.Collection;
import java.util.Comparator;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/// Keeps the image locks of nodes in step with their current users. It runs without the graph's lock, because a
/// file system may hang.
final class ImageLocks {
    private final Edges edges;
    private final Set<Node> followers = ConcurrentHashMap.newKeySet();

    ImageLocks(Edges edges) {
        this.edges = edges;
    }

    void follow(Collection<Node> nodes) {
        followers.addAll(nodes);
    }

    void forget(Node node) {
        followers.remove(node);
    }

    /// Acquires the locks that the nodes' current users need.
    ///
    /// @return whether a node was unlocked until now, so that another process may have changed it
    /// @throws BlockException if another process holds a conflicting lock
    boolean update(Set<Node> nodes) throws BlockException {
        // Top down: a node may have to write to its children before it releases its claim.
        List<Node> following = nodes.stream()
                .filter(node -> node.bare() instanceof Claimable)
                .filter(followers::contains)
                .sorted(Comparator.comparingInt(
                        node -> -edges.below(Set.of(node)).size()))
                .toList();
        boolean anew = false;
        for (Node node : following) {
            anew |= ((Claimable) node.bare()).claim(() -> edges.claim(node));
        }
        return anew;
    }

    /// Releases the locks that are no longer needed after users have gone.
    void relax(Set<Node> nodes) {
        try {
            boolean _ = update(nodes);
        } catch (BlockException _) {
            // A new user arrived meanwhile, and gets this error itself.
        }
    }
}
