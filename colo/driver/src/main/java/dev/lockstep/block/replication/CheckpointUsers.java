package dev.lockstep.block.replication;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.bitmap.DirtyBitmaps;
import dev.lockstep.block.filter.copybeforewrite.CopyBeforeWrite;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.graph.WriteTracker;
import java.util.function.Predicate;

/// Reconciles a secondary with jobs, snapshots and dirty bitmaps. They assume that only writes change a disk, whereas
/// a checkpoint changes the guest's view from below. The secondary in turn needs its three images to stay in place.
public final class CheckpointUsers {
    private CheckpointUsers() {}

    /// Fails if a node is the active or hidden disk of a secondary that has a checkpoint or commits one.
    public static void requireNoBuffer(Graph graph, Node node) throws BlockException {
        requireNoBuffer(graph, node, _ -> true);
    }

    /// Fails if a node is the active or hidden disk of a secondary that commits them. Otherwise a backup may read it.
    public static void requireNoCommit(Graph graph, Node node) throws BlockException {
        requireNoBuffer(graph, node, Stage.COMMITTING::equals);
    }

    private static void requireNoBuffer(Graph graph, Node node, Predicate<Stage> stages) throws BlockException {
        for (Node each : graph.nodes()) {
            if (each.bare() instanceof ReplicationDevice device
                    && stages.test(device.stage())
                    && device.role() instanceof Secondary secondary
                    && secondary.needsBuffer(node)) {
                throw new BlockException(
                        Kind.DENIED,
                        ("Node '%s' is busy: it is the active or hidden disk of the replication node '%s'. Use the"
                                        + " guest's node '%s' instead, or end the replication first")
                                .formatted(node.name(), each.name(), device.topId()));
            }
        }
    }

    /// Whether a node is the filter of a backup, and not that of a secondary.
    static boolean isBackupFilter(Node node) {
        return node.bare() instanceof CopyBeforeWrite && !(node.device() instanceof TargetGuard);
    }

    /// Prepares the users of the active and hidden disks for their being emptied. They are drained.
    ///
    /// @throws BlockException if a job copies one of them, because the copy would mix two states
    static void prepareEmptying(Graph graph, SecondaryDisk images) throws BlockException {
        Node active = images.activeNode();
        images.requireNoBackupOfHidden();
        for (Node node : graph.nodes()) {
            boolean copies = isBackupFilter(node)
                    || (node.bare() instanceof WriteTracker && !(node.bare() instanceof ReplicationDevice));
            if (copies && graph.isAbove(node, active)) {
                throw new BlockException(
                        Kind.DENIED,
                        ("cannot empty the active disk '%s': a backup or mirror copies the guest's disk through node"
                                        + " '%s'. Wait for that job, or cancel it")
                                .formatted(active.name(), node.name()));
            }
            if (node.isRecording() && (node.equals(images.hiddenNode()) || graph.isAbove(node, active))) {
                DirtyBitmaps bitmaps = node.bitmaps();
                bitmaps.beforeWrite();
                bitmaps.mark(0, bitmaps.size());
            }
        }
    }
}
