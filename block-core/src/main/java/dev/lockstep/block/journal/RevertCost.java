package dev.lockstep.block.journal;

import static dev.lockstep.block.journal.SavedRun.CLUSTER_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.bitmap.ClusterBitmap;
import java.util.List;
import java.util.stream.LongStream;

/// Computes the space that writing a snapshot back to its image takes.
public final class RevertCost {
    private RevertCost() {}

    /// Returns the bytes of the before-images that newer snapshots need, and of the holes that receive data. It blocks.
    ///
    /// @param verifies whether to read the segments that the snapshot needs, so that their damage shows
    /// @throws BlockException with `CORRUPT` if the snapshot is damaged
    public static long of(SnapshotDevice device, String id, boolean verifies) throws BlockException {
        Chain chain = device.journal.chain();
        for (Segment segment :
                chain.segments(device.find(chain, id), chain.links().size())) {
            if (verifies) {
                device.journal.verify(segment.span().first());
            }
        }
        if (device.list().stream().anyMatch(it -> it.id().equals(id) && it.damaged())) {
            throw new BlockException(BlockException.Kind.CORRUPT, "its copy of the snapshot is damaged");
        }
        long bytes = 0;
        try (BlockDevice view = device.view(id)) {
            for (List<Extent> changes = device.changes(id, null, 0);
                    !changes.isEmpty();
                    changes = device.changes(id, null, changes.getLast().end())) {
                for (Extent change : changes) {
                    bytes += sum(
                            device,
                            change,
                            now -> now.kind() == Extent.Kind.DATA
                                    ? unsavedBytes(chain.saved(), now)
                                    : sum(view, now, old -> old.kind() == Extent.Kind.DATA ? old.length() : 0));
                }
            }
        }
        return bytes;
    }

    private interface Cost {
        long of(Extent extent) throws BlockException;
    }

    private static long sum(BlockDevice disk, Extent range, Cost cost) throws BlockException {
        long bytes = 0;
        long end = Math.min(range.end(), disk.size());
        for (long at = range.offset(); at < end; ) {
            for (Extent extent : disk.extents(at, end - at)) {
                bytes += cost.of(extent);
                at = extent.end();
            }
        }
        return bytes;
    }

    private static long unsavedBytes(ClusterBitmap saved, Extent range) {
        long end = Math.min(saved.size(), Math.ceilDiv(range.end(), CLUSTER_BYTES));
        return CLUSTER_BYTES
                * LongStream.range(range.offset() / CLUSTER_BYTES, end)
                        .filter(it -> !saved.get(it))
                        .count();
    }
}
