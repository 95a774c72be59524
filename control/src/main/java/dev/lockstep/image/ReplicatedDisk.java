package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import java.nio.file.Path;
import java.util.List;

/// A device of a [DiskAgent]. It sees no writes when a snapshot or a mirror puts other data below it.
@SuppressWarnings("InvalidBlockTag")
public interface ReplicatedDisk {
    /// Starts to compare the whole disk with its replica. The hub stores no recovery point until that is done.
    void compareAll() throws BlockException;

    /// Makes the write-intent bitmap follow the disk to the [default place][DiskAgent#defaultBitmap] of each later
    /// image.
    void keepBitmapWithImage();

    /// Commits a change of the graph that may have given the disk other files. After a crash at any time, a start finds
    /// the agent's state for the image that it opens. The guest's requests are suspended.
    ///
    /// @param image the disk's top image after the change
    /// @param commit records the change. Nothing has changed if it fails
    void switchImage(Path image, IoAction<BlockException> commit) throws BlockException;

    /// Returns the replicated disks that read from a node.
    static List<ReplicatedDisk> above(Graph graph, Node node) {
        return graph.above(node).stream()
                .filter(each -> each.bare() instanceof ReplicatedDisk)
                .map(each -> (ReplicatedDisk) each.bare())
                .toList();
    }

    /// Whether an image hides any part of its backing image.
    static boolean hasOwnData(Gate image) throws BlockException {
        for (long at = 0; at < image.size(); ) {
            List<Extent> extents = image.extents(at, image.size() - at);
            if (extents.stream().anyMatch(extent -> extent.depth() == 1)) {
                return true;
            }
            at = extents.getLast().end();
        }
        return false;
    }
}
