package dev.lockstep.block.open;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// What the edges of one quorum share.
final class QuorumParent {
    /// Reads the options of a child in a role.
    @FunctionalInterface
    interface Reader {
        Edge.Target read(Option child, String role) throws BlockException;
    }

    final Access access;
    final Inherited inherited;
    final Set<String> drivers;
    final Reader reader;
    final String user;
    final boolean isCompared;

    /// The edges from the options, and then those from the state. Only the thread that opens the quorum uses it.
    final List<QuorumEdge> edges = new ArrayList<>();

    /// Whether the quorum has had several children.
    volatile boolean isRedundant;

    volatile @Nullable Graph graph;
    volatile @Nullable Node node;
    volatile QuorumEdge.Reopener reopener = (_, _) -> {};

    /// @param isCompared whether reads vote
    QuorumParent(
            Access access,
            Inherited inherited,
            Set<String> drivers,
            Reader reader,
            String name,
            boolean isRedundant,
            boolean isCompared) {
        this.access = access;
        this.inherited = inherited;
        this.drivers = drivers;
        this.reader = reader;
        this.isRedundant = isRedundant;
        this.isCompared = isCompared;
        user = name.isEmpty() ? "a new quorum node" : "node '%s'".formatted(name);
    }
}
