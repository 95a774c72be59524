package dev.lockstep.block.replication;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.bitmap.DirtyBitmaps;
import dev.lockstep.block.filter.copybeforewrite.CopyBeforeWrite;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.graph.WriteTracker;

/// Reconciles a secondary with jobs, snapshots and dirty bitmaps. They assume that only writes change a disk, whereas
/// a checkpoint changes the guest's view from below. The secondary in turn needs its three images to stay in place.
///
/// @hidden
public final class CheckpointUsers {
    private CheckpointUsers() {}

    /// Fails if a node is the active or hidden disk of a secondary that has a checkpoint or commits one.
    public static void requireNoBuffer(Graph graph, Node node) throws BlockException {
        for (Node each : graph.nodes()) {
            if (each.bare() instanceof ReplicationDevice device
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

    /// Prepares the nodes above an active disk for its being emptied. They are drained.
    ///
    /// @throws BlockException if a job copies one of them, because the copy would mix two states
    static void prepareEmptying(Graph graph, Node active) throws BlockException {
        for (Node node : graph.nodes()) {
            boolean copies = node.bare() instanceof CopyBeforeWrite
                    || (node.bare() instanceof WriteTracker && !(node.bare() instanceof ReplicationDevice));
            if (copies && graph.isAbove(node, active)) {
                throw new BlockException(
                        Kind.DENIED,
                        ("cannot empty the active disk '%s': a backup or mirror copies the guest's disk through node"
                                        + " '%s'. Wait for that job, or cancel it")
                                .formatted(active.name(), node.name()));
            }
            if (node.isRecording() && graph.isAbove(node, active)) {
                DirtyBitmaps bitmaps = node.bitmaps();
                bitmaps.beforeWrite();
                bitmaps.mark(0, bitmaps.size());
            }
        }
    }
}
