package dev.lockstep.block.overlay;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.format.Layer;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import java.util.Map;

/// Describes the images that receive a copy's writes, below any filters and quorums.
///
/// @param hasBacking whether a backing image shows through the unallocated ranges
/// @param clusterBytes the largest cluster of an image that may get its backing image later; 1 if there is none
/// @param skipsRemoteHoles whether `discard=ignore` keeps zero requests for holes from an NBD server, whose image may
///     be an overlay
public record TargetImage(boolean hasBacking, int clusterBytes, boolean skipsRemoteHoles) {
    private static final TargetImage PLAIN = new TargetImage(false, 1, false);

    /// Describes the images at and below a node.
    public static TargetImage of(Graph graph, Node target) {
        return of(graph, target, false);
    }

    private static TargetImage of(Graph graph, Node node, boolean isDiscardIgnored) {
        Map<String, Gate> children = node.children();
        boolean ignores = isDiscardIgnored || node.device().capabilities().discard() != Support.NATIVE;
        if (children.containsKey("backing")) {
            return new TargetImage(true, 1, false);
        } else if (node.bare() instanceof Layer layer) {
            return new TargetImage(false, layer.clusterBytes(), false);
        } else if (node.driver().equals("nbd")) {
            return new TargetImage(false, 1, ignores);
        }
        TargetImage all = PLAIN;
        for (Gate edge : children.values()) {
            Node child = graph.target(edge);
            TargetImage one = child == null ? PLAIN : of(graph, child, ignores);
            all = new TargetImage(
                    all.hasBacking || one.hasBacking,
                    Math.max(all.clusterBytes, one.clusterBytes),
                    all.skipsRemoteHoles || one.skipsRemoteHoles);
        }
        return all;
    }

    /// Rejects a partial copy if the clusters are too large to be copied whole. Their rest would hide a later backing
    /// image.
    public void requireWholeClusters(String description) throws BlockException {
        if (clusterBytes > BufferOverlay.CLUSTER_BYTES_MAX) {
            throw new BlockException(
                    Kind.INVALID,
                    "%s has clusters of %d bytes, more than %d: open it with its backing file, or use smaller ones"
                            .formatted(description, clusterBytes, BufferOverlay.CLUSTER_BYTES_MAX));
        }
    }
}
