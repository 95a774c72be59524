package dev.lockstep.block.replication;

import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.LiveJob;
import dev.lockstep.block.replication.ReplicationDevice.Mode;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The state of one `replication` node.
///
/// @param error the fault and its remedy, or null
/// @param isRedundant whether the guest's disk has a working replica, as far as this host can determine
/// @param commitDoneBytes the progress of the last commit
public record ReplicationStatus(
        String node,
        Mode mode,
        Stage stage,
        @Nullable String error,
        boolean isRedundant,
        long commitDoneBytes,
        long commitTotalBytes) {
    /// Returns the state of all `replication` nodes of a graph, without I/O.
    public static List<ReplicationStatus> ofAll(Graph graph) {
        List<ReplicationStatus> all = new ArrayList<>();
        for (Node node : graph.nodes()) {
            if (node.bare() instanceof ReplicationDevice device) {
                all.add(of(graph, node, device, device.state()));
            }
        }
        return all;
    }

    static ReplicationStatus of(Graph graph, Node node, ReplicationDevice device, ReplicationDevice.State state) {
        boolean redundant = state.error() == null
                && (state.stage() == Stage.RUNNING
                        ? !(device.role() instanceof Primary primary) || primary.isInSync()
                        : state.stage().isPromoted() && hasNewReplica(graph, node));
        LiveJob commit = device.role() instanceof Secondary secondary ? secondary.commitJob() : null;
        return new ReplicationStatus(
                node.name(),
                device.mode(),
                state.stage(),
                state.error(),
                redundant,
                commit == null ? 0 : commit.doneBytes(),
                commit == null ? 0 : commit.totalBytes());
    }

    /// Whether a node above a promoted secondary also writes to a replica that is in sync.
    private static boolean hasNewReplica(Graph graph, Node promoted) {
        return graph.nodes().stream()
                .filter(top -> graph.isAbove(top, promoted))
                .anyMatch(top -> hasReplica(graph, top));
    }

    private static boolean hasReplica(Graph graph, Node top) {
        return PlainReplicas.of(graph, top).stream().anyMatch(it -> PlainReplicas.isInSync(graph, it))
                || graph.nodes().stream()
                        .filter(node -> node.bare() instanceof ReplicationDevice device
                                && device.role() instanceof Primary primary
                                && primary.isInSync())
                        .anyMatch(replica -> graph.isAbove(top, replica));
    }
}
