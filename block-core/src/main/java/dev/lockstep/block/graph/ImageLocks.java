package dev.lockstep.block.graph;

import dev.lockstep.block.BackgroundCall;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Waiter;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;

/// Keeps the image locks of nodes in step with their current users. It runs without the graph's lock, because a
/// file system may hang.
final class ImageLocks {
    private final Edges edges;
    private final Set<Node> followers = ConcurrentHashMap.newKeySet();

    /// The edges below which an update has timed out, and has not ended yet, with the nodes of that update.
    private final Map<Gate, Set<Node>> late = new ConcurrentHashMap<>();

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
        Set<Node> needed = new HashSet<>(nodes);
        List<Replica> replicas = new ArrayList<>();
        for (Node node : nodes) {
            if (node.bare() instanceof Redundant parent) {
                for (Gate edge : node.children().values()) {
                    Node child = edges.target(edge);
                    Set<Node> below = new HashSet<>(child == null ? Set.of() : edges.below(Set.of(child)));
                    below.retainAll(nodes);
                    needed.removeAll(below);
                    replicas.add(new Replica(edge, below, parent.childTimeout()));
                }
            }
        }
        AtomicBoolean hasNewLock = new AtomicBoolean(claim(needed));
        // Top down, if one such device is below another.
        replicas.sort(Comparator.comparingInt(it -> -it.nodes.size()));
        replicas.removeIf(it -> it.nodes.isEmpty());
        if (!replicas.isEmpty()) {
            Duration timeout = replicas.getFirst().timeout;
            BackgroundCall.runEach(replicas, timeout, it -> hasNewLock.compareAndSet(false, updateWithin(it)));
        }
        return hasNewLock.get();
    }

    /// A child of a [Redundant] device, with its descendants.
    private record Replica(Gate edge, Set<Node> nodes, Duration timeout) {}

    /// A replica whose locks are late receives no requests until it has them.
    private boolean updateWithin(Replica replica) throws BlockException {
        BackgroundCall<Boolean> call = BackgroundCall.start(() -> update(replica.nodes));
        try {
            return call.joinWithin(late.containsKey(replica.edge) ? Duration.ZERO : replica.timeout);
        } catch (BlockException e) {
            if (e.kind() != BlockException.Kind.TIMEOUT) {
                throw e;
            }
        }
        late.put(replica.edge, replica.nodes);
        replica.edge.shut();
        Thread.startVirtualThread(() -> {
            if (call.await(Waiter.UNLIMITED) && call.failure() instanceof BlockException conflict) {
                replica.edge.fail(conflict);
            }
            late.remove(replica.edge);
            replica.edge.open();
        });
        return false;
    }

    private boolean claim(Set<Node> nodes) throws BlockException {
        // Top down: a node may have to write to its children before it releases its claim.
        Map<Node, Integer> heights = new HashMap<>();
        List<Node> following = nodes.stream()
                .filter(node -> node.bare() instanceof Claimable)
                .filter(followers::contains)
                .sorted(Comparator.comparingInt(node -> -heights.computeIfAbsent(
                        node, _ -> edges.below(Set.of(node)).size())))
                .toList();
        boolean hasNewLock = false;
        for (Node node : following) {
            hasNewLock |= ((Claimable) node.bare()).claim(() -> edges.claim(node));
        }
        return hasNewLock;
    }

    /// Releases the locks that are no longer needed after users have gone. It does not wait for nodes that are late.
    void relax(Set<Node> nodes) {
        Set<Node> prompt = new HashSet<>(nodes);
        late.values().forEach(prompt::removeAll);
        release(prompt);
        Set<Node> stalled = new HashSet<>(nodes);
        stalled.removeAll(prompt);
        if (!stalled.isEmpty()) {
            Thread.startVirtualThread(() -> release(stalled));
        }
    }

    private void release(Set<Node> nodes) {
        try {
            boolean _ = update(nodes);
        } catch (BlockException _) {
            // A new user arrived meanwhile, and gets this error itself.
        }
    }
}
