package dev.lockstep.block.job;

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

/// A filter that a job puts above a node while that is in use, and the job's own edges, which go
/// with it.
///
/// @param node the filter
/// @param edges what [#connect] made
record JobFilter(Graph graph, Node node, List<Gate> edges) {
    private static final Logger LOG = LoggerFactory.getLogger(JobFilter.class);

    /// Makes the filter from the edge to what is below it.
    interface Maker {
        BlockDevice over(Gate edge) throws BlockException;
    }

    /// What a job writes whole: a target may get what lies below it only in the end, which would
    /// not show through the rest of a cluster.
    static int unit(Gate target) {
        return Math.max(
                target.compressedUnit(),
                Math.min(CopyBuffers.BYTES, target.capabilities().preferredBlockSize()));
    }

    /// Makes a filter that nothing uses yet.
    ///
    /// @param name what the filter is called; empty for a name that nobody chose
    /// @param others its edges to other nodes, by role, which belong to it from now on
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

    /// What it is above: another node than at first if that was opened again meanwhile. Once it is
    /// gone, itself.
    Node below() {
        Node found = graph.target(Objects.requireNonNull(node.children().get("file")));
        return Objects.requireNonNullElse(found, node);
    }

    /// The edges that go with it.
    Collection<Gate> own() {
        List<Gate> own = new ArrayList<>(edges);
        own.addAll(node.children().values());
        return own;
    }

    /// Has all users of the node below go through the filter.
    void insert(Change change) throws BlockException {
        change.replace(below(), node);
    }

    /// The same by itself; a filter that does not fit in is gone.
    JobFilter inserted(Duration patience) throws BlockException {
        try (Change change = graph.change(patience, below(), node)) {
            insert(change);
            change.commit();
            return this;
        } catch (BlockException e) {
            graph.remove(node);
            throw e;
        }
    }

    /// Makes an edge for the job. If the node's users do not agree to it, the filter goes.
    Gate connect(Node to, LiveOptions options, Access access) throws BlockException {
        try {
            Gate edge = graph.connect(to, options.user(), access);
            edges.add(edge);
            return edge;
        } catch (BlockException e) {
            if (node.bare() instanceof MirrorFilter mirror) {
                mirror.stopWriting();
            }
            remove(options.patience());
            throw e;
        }
    }

    /// Takes it away, if it is still there: its users go to what is below it. Requests are waited
    /// for as long as they take, and let in again every now and then.
    ///
    /// @param patience how long they are kept out at once
    void remove(Duration patience) throws BlockException {
        if (!graph.nodes().contains(node)) {
            return;
        }
        while (!isBypassed(patience)) {
            LOG.warn("node '{}': a job cannot end before its requests do", below().name());
        }
        end();
    }

    private boolean isBypassed(Duration patience) throws BlockException {
        try (Change change = graph.change(patience, node)) {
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

    /// Closes it and the job's edges. Nobody else uses it any more.
    ///
    /// @throws BlockException if what nobody uses without it could not be closed
    void end() throws BlockException {
        for (Gate edge : edges) {
            try {
                graph.disconnect(edge);
            } catch (UncheckedIOException e) {
                LOG.warn("node '{}': what a job used has not closed well", below().name(), e);
            }
        }
        graph.remove(node);
    }
}
