package dev.lockstep.block.replication;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.quorum.ChildStatus;
import dev.lockstep.block.quorum.QuorumDevice;
import dev.lockstep.block.quorum.QuorumOptions.ReadPattern;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The replicas of a primary without a `replication` node. Since QEMU 11, COLO's manual adds the NBD link itself to the
/// guest's quorum, which then tracks, compares and resynchronises it like any child.
final class PlainReplicas {
    private PlainReplicas() {}

    /// Returns the plain replicas of a node: none unless it is a guest's quorum with the options of COLO.
    static List<ChildStatus> of(Graph graph, Node node) {
        if (!(node.bare() instanceof QuorumDevice quorum) || !isGuestDisk(graph, node, quorum)) {
            return List.of();
        }
        List<ChildStatus> children = quorum.status();
        if (children.stream().anyMatch(it -> it.child().gate().isWriteOnly())) {
            return List.of();
        }
        return children.stream()
                .skip(1)
                .filter(it -> it.name().matches("nbds?[:+].*"))
                .toList();
    }

    /// A quorum below another one, or below a `replication` node, only stores one host's copy.
    private static boolean isGuestDisk(Graph graph, Node node, QuorumDevice quorum) {
        return quorum.options().threshold() == 1
                && quorum.options().readPattern() == ReadPattern.FIFO
                && graph.nodes().stream()
                        .filter(it -> it.bare() instanceof QuorumDevice || it.bare() instanceof ReplicationDevice)
                        .noneMatch(it -> !it.equals(node) && graph.isAbove(it, node));
    }

    /// Returns why a replica may lack writes, or null. As in [Primary#problem], its first comparison is not an error.
    static @Nullable String problem(Graph graph, ChildStatus replica) {
        Node link = graph.target(replica.child().gate());
        try {
            if (link != null) {
                WritePath.requireTargetDisk(graph, link, "");
            }
        } catch (BlockException e) {
            return e.getMessage();
        }
        return replica.isOnlyUnverified() ? null : replica.problem();
    }

    static boolean isInSync(Graph graph, ChildStatus replica) {
        return replica.state() == ChildStatus.State.IN_SYNC && problem(graph, replica) == null;
    }
}
