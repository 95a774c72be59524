package dev.lockstep.block.job;

import dev.lockstep.block.Attempts;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Access.Sharing;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.graph.StalledEdges;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The filter that a job inserts above a node, with the job's own edges, which are removed with it.
///
/// @param node the filter
/// @param edges the edges made by [#connect]
record JobFilter(Graph graph, Node node, List<Gate> edges) {
    private static final Logger LOG = LoggerFactory.getLogger(JobFilter.class);

    /// Creates the filter's device from the edge to its child.
    interface Maker {
        BlockDevice over(Gate edge) throws BlockException;
    }

    /// The unit in which a job writes. The target may get its backing image only at the end, and that would not
    /// show through the rest of a partly written cluster.
    static int unit(Gate target) {
        return Math.max(
                target.compressedUnit(),
                Math.min(CopyBuffers.BYTES, target.capabilities().preferredBlockSize()));
    }

    /// Creates a filter that is not inserted yet.
    ///
    /// @param name the node name; empty to generate one
    /// @param others further child edges by role, which the filter takes over
    static JobFilter make(Graph graph, Node below, String name, String driver, Map<String, Gate> others, Maker maker)
            throws BlockException {
        String called = name.isEmpty() ? graph.freshName() : name;
        boolean readOnly = below.device().capabilities().readOnly();
        Gate edge = graph.connect(below, "node '%s'".formatted(called), new Access(readOnly, Sharing.EVERY_WRITE));
        try {
            Map<String, Gate> children = new LinkedHashMap<>(Map.of("file", edge));
            children.putAll(others);
            Node node = new Node(called, driver, below.filename(), maker.over(edge), children);
            graph.add(node);
            return new JobFilter(graph, node, new ArrayList<>());
        } catch (BlockException e) {
            graph.disconnect(edge);
            throw e;
        }
    }

    /// The filter's current child, which may have been reopened; the filter itself once it has been removed.
    Node below() {
        Node found = graph.target(Objects.requireNonNull(node.children().get("file")));
        return Objects.requireNonNullElse(found, node);
    }

    /// All edges that are removed with the filter.
    Collection<Gate> own() {
        List<Gate> own = new ArrayList<>(edges);
        own.addAll(node.children().values());
        return own;
    }

    /// Redirects the users of the child through the filter.
    void insert(Change change) throws BlockException {
        change.replace(below(), node);
    }

    /// Inserts the filter in a change of its own, and removes the node if that fails.
    JobFilter inserted(Duration timeout) throws BlockException {
        try (Change change = graph.change(timeout, below(), node)) {
            insert(change);
            change.commit();
            return this;
        } catch (BlockException e) {
            graph.remove(node);
            throw e;
        }
    }

    /// Makes an edge for the job. On a conflict the filter is removed.
    Gate connect(Node to, LiveOptions options, Access access) throws BlockException {
        try {
            Gate edge = graph.connect(to, options.user(), access.forJob());
            edges.add(edge);
            return edge;
        } catch (BlockException e) {
            if (node.bare() instanceof MirrorFilter mirror) {
                mirror.stopWriting();
            }
            remove(options.drainTimeout());
            throw e;
        }
    }

    /// Bypasses and closes the filter if it is still present.
    ///
    /// @param timeout as for [#bypass]
    void remove(Duration timeout) throws BlockException {
        if (bypass(timeout)) {
            end();
        }
    }

    /// Fails the job's requests from now on, so that the filter can be removed while earlier ones hang.
    void abandon(Gate target, BlockException cause) {
        StalledEdges.reject(target, cause);
        edges.forEach(edge -> StalledEdges.reject(edge, cause));
    }

    /// Redirects the filter's users to its child. Retries until the requests in flight have drained.
    ///
    /// @param timeout how long each attempt may suspend new requests
    /// @return false if the filter has been removed already
    boolean bypass(Duration timeout) throws BlockException {
        if (!graph.nodes().contains(node)) {
            return false;
        }
        for (Gate edge : edges) {
            if (edge.failure() != null && node.equals(graph.target(edge))) {
                StalledEdges.forget(graph, edge);
            }
        }
        while (!isBypassed(timeout)) {
            LOG.warn("node '{}': the job is waiting for requests in flight before it can end", below().name());
        }
        return true;
    }

    private boolean isBypassed(Duration timeout) throws BlockException {
        try (Change change = graph.change(timeout, node)) {
            change.replace(node, below());
            change.commit();
            return true;
        } catch (BlockException e) {
            if (e.kind() != Kind.TIMEOUT) {
                throw e;
            }
            return false;
        }
    }

    /// Closes the unused filter and the job's edges. The target comes last, so that the disk is released even if the
    /// target hangs.
    ///
    /// @throws BlockException if a node that only the filter used fails to close
    void end() throws BlockException {
        String disk = below().name();
        BlockException ended = new BlockException(Kind.GONE, "the job on node '%s' has ended".formatted(disk));
        own().forEach(edge -> StalledEdges.reject(edge, ended));
        edges.stream().filter(edge -> node.equals(graph.target(edge))).forEach(graph::disconnect);
        Objects.requireNonNull(node.children().get("file")).drain();
        Gate target = node.children().get("target");
        if (target != null) {
            graph.release(node, target);
        }
        Attempts<BlockException> attempts = new Attempts<>(BlockException.class);
        attempts.make(() -> graph.remove(node));
        for (Gate edge : edges) {
            try {
                disconnect(edge);
            } catch (BlockException e) {
                LOG.warn("node '{}': cannot close a node that the job used", disk, e);
            }
        }
        if (target != null) {
            attempts.make(() -> disconnect(target));
        }
        attempts.finish();
    }

    private void disconnect(Gate edge) throws BlockException {
        try {
            if (graph.target(edge) != null) {
                graph.disconnect(edge);
            }
        } catch (UncheckedIOException e) {
            throw e.getCause() instanceof BlockException cause ? cause : new BlockException(Kind.IO, e.toString(), e);
        }
    }
}
