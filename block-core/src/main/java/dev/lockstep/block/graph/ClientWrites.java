package dev.lockstep.block.graph;

import dev.lockstep.block.Attempts;
import dev.lockstep.block.BackgroundCall;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.IoAction;
import java.io.Flushable;
import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;

/// Flushes the acknowledged writes that no later flush of their client would reach.
///
/// The node that a client has used is flushed before it closes, and decides what that means for its children. A lost
/// child of a quorum, or the target of a cancelled job, therefore closes without a flush that could fail or hang.
public final class ClientWrites {
    private static final ScopedValue<Boolean> CLOSING = ScopedValue.newInstance();

    /// Limits the flush of a node that this thread reopens. A job binds it, since its target must not stop the guest.
    public static final ScopedValue<Duration> REOPEN_TIMEOUT = ScopedValue.newInstance();

    private ClientWrites() {}

    /// Whether this thread flushes a node only because it closes. Storage without unflushed writes may skip that flush.
    public static boolean isClosing() {
        return CLOSING.isBound();
    }

    /// Runs a node's last flush or its close.
    static void runClosing(IoAction<BlockException> step) throws BlockException {
        boolean _ = ScopedValue.where(CLOSING, true).call(step.asCall()::run);
    }

    static void flushForReopen(Node node) throws BlockException {
        if (REOPEN_TIMEOUT.isBound()) {
            BackgroundCall.runWithin(REOPEN_TIMEOUT.get(), () -> runClosing(node.device()::flush));
        } else {
            runClosing(node.device()::flush);
        }
    }

    /// Removes a client's root edge as [Graph#disconnect] does. Its node is flushed before it closes.
    public static void disconnect(Graph graph, Gate root) {
        root.drain();
        requireFlush(graph, root);
        graph.disconnect(root);
    }

    /// Makes the node behind an edge flush before it closes, if the edge may have written to it.
    public static void requireFlush(Graph graph, Gate edge) {
        Node node = graph.target(edge);
        if (node != null && !edge.capabilities().readOnly() && hasWrites(graph, node)) {
            node.requireFlush();
        }
    }

    /// Lifts the I/O limits, and lists the disks for a [dev.lockstep.block.Shutdown].
    ///
    /// @param clients the edges of the clients that may still be connected
    public static Map<String, Flushable> prepareStop(Graph graph, Collection<Gate> clients) {
        clients.forEach(edge -> requireFlush(graph, edge));
        Map<String, Flushable> disks = new HashMap<>();
        for (Node node : graph.nodes()) {
            if (node.bare() instanceof Drainable limited) {
                limited.beginStop();
            }
            if (node.isFlushRequired()) {
                disks.put("node '%s' (%s)".formatted(node.name(), node.device().description()), node::flushIfRequired);
            }
        }
        return disks;
    }

    /// Flushes a node if that is required, and closes it. A filter counts as the client of its `target`.
    static void close(Graph graph, Node node) throws BlockException {
        Gate target = node.children().get("target");
        if (target != null && target.failure() == null) {
            requireFlush(graph, target);
        }
        Attempts<BlockException> attempts = new Attempts<>(BlockException.class);
        attempts.make(node::flushIfRequired);
        attempts.make(node::close);
        graph.recorder.closed(node);
        attempts.finish();
    }

    /// Flushes the nodes that become backing images when the users of `before` move to `after`. The users' flushes
    /// end at the overlay, and would succeed although earlier writes were lost.
    static void flushCovered(Graph graph, Node before, Node after) throws BlockException {
        Set<Node> left = flushedWith(graph, before);
        left.removeAll(flushedWith(graph, after));
        for (Node node : graph.below(after)) {
            Gate edge = node.children().get("backing");
            Node backing = edge == null ? null : graph.target(edge);
            if (backing != null && left.contains(backing) && hasWrites(graph, backing)) {
                backing.device().flush();
            }
        }
    }

    private static boolean hasWrites(Graph graph, Node node) {
        return !node.device().capabilities().readOnly()
                && flushedWith(graph, node).stream().anyMatch(it -> it.writes().highest() > 0);
    }

    /// Returns a node and its descendants, without backing images.
    private static Set<Node> flushedWith(Graph graph, Node top) {
        return Edges.reached(
                Set.of(top),
                node -> node.children().entrySet(),
                child -> child.getKey().equals("backing") ? null : graph.target(child.getValue()));
    }
}
