package dev.lockstep.block.journal;

import static dev.lockstep.block.journal.SavedRun.CLUSTER_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.checksum.BadBlock;
import java.io.IOException;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/// Finds the clusters that snapshots lack because the image could not be read when they were overwritten. Such a
/// snapshot still counts as a copy, and only the reads of those clusters fail.
public final class LostClusters {
    private LostClusters() {}

    /// Whether a read of a snapshot has failed because of the data in its range, so that other ranges may be readable.
    public static boolean isUnreadable(BlockException failure) {
        return failure.kind() == BlockException.Kind.CORRUPT || BadBlock.isCauseOf(failure);
    }

    /// Returns the lost ranges of each intact snapshot that has any, newest first. It reads each segment's index once.
    public static Map<String, List<Extent>> find(SnapshotDevice device) throws BlockException {
        return device.journal.reading(() -> {
            Map<String, List<Extent>> found = new LinkedHashMap<>();
            ClusterBitmap lost = new ClusterBitmap(0);
            for (Chain.Link link : device.journal.chain().links().reversed()) {
                if (link.isDamaged()) {
                    break;
                }
                lost = precede(lost, link.segment(), device.size());
                Chain.Boundary boundary = link.boundary();
                if (boundary != null && boundary.durable()) {
                    found.put(boundary.id(), ranges(lost, boundary.size()));
                }
            }
            found.values().removeIf(List::isEmpty);
            return found;
        });
    }

    /// Returns the clusters that are lost at the start of a segment, given those that are lost at its end.
    private static ClusterBitmap precede(ClusterBitmap later, Segment segment, long imageBytes) throws IOException {
        long[] own = segment.lostKeys().toArray();
        ClusterBitmap lost = Chain.bitmap(own.length == 0 && later.count() == 0 ? 0 : imageBytes);
        for (long key = later.nextSet(0); key < later.size(); key = later.nextSet(key + 1)) {
            SavedRun run = segment.next(key);
            if (run == null || run.key() > key) {
                SnapshotJournal.mark(lost, key, key + 1);
            }
        }
        for (long key : own) {
            SnapshotJournal.mark(lost, key, key + 1);
        }
        return lost;
    }

    private static List<Extent> ranges(ClusterBitmap lost, long size) {
        List<Extent> ranges = new ArrayList<>();
        long last = Math.min(lost.size(), Math.ceilDiv(size, CLUSTER_BYTES));
        for (long at = lost.nextSet(0, last), end; at < last; at = lost.nextSet(end, last)) {
            end = lost.nextClear(at, last);
            long offset = at * CLUSTER_BYTES;
            ranges.add(Extent.of(offset, Math.min(size, end * CLUSTER_BYTES) - offset, Extent.Kind.DATA));
        }
        return ranges;
    }
}
