package dev.lockstep.block.replication;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.EdgeReport;
import dev.lockstep.block.graph.ExportClient;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.replication.ReplicationDevice.Mode;
import java.util.List;
import java.util.Set;
import java.util.stream.Stream;

/// Detects a graph in which a guest's writes miss its `replication` node or the target disk. Comparing the disks does
/// not find that, because they are equal at first.
public final class WritePath {
    /// The description of an export of a secondary's guest's disk. Primaries match it, so it must not change.
    private static final String GUEST_DISK = "the guest's disk on a COLO secondary";

    /// The roles of children that do not receive all writes of their parent.
    private static final Set<String> SIDE_ROLES = Set.of("backing", "target");

    private WritePath() {}

    /// Returns the default description of an NBD export of a node.
    public static String describeExport(Graph graph, Node exported) {
        boolean isGuestDisk = graph.below(exported).stream()
                .anyMatch(node -> node.bare() instanceof ReplicationDevice device && device.mode() == Mode.SECONDARY);
        return isGuestDisk ? GUEST_DISK : "";
    }

    /// Returns the nodes through which the writes to a node reach other hosts.
    static List<Node> links(Graph graph, Node node) {
        if (node.driver().equals("nbd")) {
            return List.of(node);
        }
        return node.children().entrySet().stream()
                .filter(child -> !SIDE_ROLES.contains(child.getKey()))
                .flatMap(child -> Stream.ofNullable(graph.target(child.getValue())))
                .flatMap(child -> links(graph, child).stream())
                .toList();
    }

    /// Fails if a primary's node leads to the disk of the secondary's guest, where each checkpoint discards its writes.
    ///
    /// @param context the beginning of the message
    static void requireTargetDisk(Graph graph, Node primary, String context) throws BlockException {
        for (Node link : links(graph, primary)) {
            if (link.bare() instanceof ExportClient remote
                    && remote.exportDescription().equals(GUEST_DISK)) {
                throw new BlockException(
                        Kind.INVALID,
                        "%s%s is %s. Link it to the export of the target disk"
                                .formatted(context, link.bare().description(), GUEST_DISK));
            }
        }
    }

    /// Fails if a snapshot or a mirror has moved the guest away from a node. The graph allows that only while the
    /// node does not replicate.
    static void requireNoBypass(Graph graph, Node replication) throws BlockException {
        List<EdgeReport> edges = graph.edges();
        if (isWritten(edges, replication)) {
            return;
        }
        for (Node node : graph.nodes()) {
            boolean isCovered = edges.stream()
                    .anyMatch(edge -> edge.target().equals(node) && edge.role().equals("backing"));
            if ((isCovered || node.isSuperseded()) && graph.isAbove(node, replication)) {
                throw new BlockException(
                        Kind.INVALID,
                        ("the guest's writes bypass node '%s', because a snapshot or mirror has replaced node '%s'."
                                        + " Commit or mirror the guest's disk back to that node")
                                .formatted(replication.name(), node.name()));
            }
        }
    }

    /// Whether a user other than a job writes through a node.
    private static boolean isWritten(List<EdgeReport> edges, Node node) {
        return edges.stream()
                .filter(edge -> edge.target().equals(node) && !SIDE_ROLES.contains(edge.role()))
                .anyMatch(edge ->
                        edge.parent() == null ? edge.writes() && !edge.isJob() : isWritten(edges, edge.parent()));
    }
}
