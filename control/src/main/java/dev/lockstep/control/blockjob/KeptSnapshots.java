package dev.lockstep.control.blockjob;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.SnapshotExtents;
import dev.lockstep.block.qcow2.layout.SnapshotEntry;
import dev.lockstep.qmp.QmpException;
import java.util.List;
import java.util.Objects;

/// Rejects a stream or a commit that would change an internal snapshot, which reads the ranges that it has not
/// allocated from the backing images. It decides by block status, so that it takes little time.
final class KeptSnapshots {
    private KeptSnapshots() {}

    private interface Changed {
        boolean test(Extent extent) throws BlockException;
    }

    /// A stream copies only into the active state of its image.
    ///
    /// @param images the image and the backing images that it loses
    static void checkStream(List<Node> images, boolean hasBase) throws QmpException, BlockException {
        check(
                images.getFirst(),
                it -> it.depth() > 1 && (hasBase ? it.depth() <= images.size() : it.kind() == Extent.Kind.DATA));
    }

    /// A commit writes its images' data to the base. After an active commit, the guest writes anywhere in it.
    ///
    /// @param images the images from the top to the base
    static void checkCommit(List<Node> images, boolean isActive) throws QmpException, BlockException {
        Gate top = new Gate(images.getFirst().device());
        int layers = images.size() - 1;
        for (int index = 0; index < layers; index++) {
            int baseDepth = images.size() - index;
            check(
                    images.get(index),
                    it -> (it.depth() == 0 || it.depth() >= baseDepth) && (isActive || allocates(top, layers, it)));
        }
    }

    private static boolean allocates(Gate top, int layers, Extent range) throws BlockException {
        long end = Math.min(range.end(), top.size());
        for (long at = range.offset(); at < end; ) {
            for (Extent extent : top.extents(at, end - at)) {
                if (extent.depth() > 0 && extent.depth() <= layers) {
                    return true;
                }
                at = extent.end();
            }
        }
        return false;
    }

    private static void check(Node image, Changed changed) throws QmpException, BlockException {
        for (SnapshotEntry entry :
                image.bare() instanceof Qcow2Device qcow2 ? qcow2.snapshots() : List.<SnapshotEntry>of()) {
            SnapshotExtents snapshot = new SnapshotExtents(
                    Objects.requireNonNull(image.children().get("file")),
                    image.children().get("backing"),
                    entry);
            for (long at = 0; at < snapshot.size(); ) {
                for (Extent extent : snapshot.from(at)) {
                    if (changed.test(extent)) {
                        throw new QmpException(
                                ("The job would corrupt the internal snapshot '%s' of %s, which reads from a backing"
                                                + " image. Delete the snapshot first, or copy the disk with"
                                                + " `lockstep disk move`")
                                        .formatted(entry.name(), image.filename()));
                    }
                    at = extent.end();
                }
            }
        }
    }
}
