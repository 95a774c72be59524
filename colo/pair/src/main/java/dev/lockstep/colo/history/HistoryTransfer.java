package dev.lockstep.colo.history;

import static dev.lockstep.block.journal.SavedRun.CLUSTER_BYTES;

import dev.lockstep.block.Extent;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.journal.LostClusters;
import dev.lockstep.block.journal.SegmentSource;
import dev.lockstep.block.journal.SnapshotDevice;
import dev.lockstep.block.journal.SnapshotImport;
import dev.lockstep.block.journal.SnapshotScrub;
import dev.lockstep.block.journal.SnapshotScrub.Piece;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Predicate;
import java.util.stream.LongStream;

/// Copies snapshots from another member, which may have either role.
public final class HistoryTransfer {
    /// About how many clusters of a snapshot one [#repair] tries.
    private static final int REPAIRS = 64;

    private HistoryTransfer() {}

    /// Runs a [SnapshotImport] over the holder's monitor. It blocks, and ends when the thread is interrupted.
    ///
    /// @param anchor a boundary that need not be durable, and at which both members have the same data
    /// @param wanted whether a snapshot should exist here. It must not block
    public static void fetch(SnapshotDevice local, Peer holder, String anchor, Predicate<String> wanted)
            throws IOException, InterruptedException {
        try (HistoryClient source = HistoryClient.connect(holder)) {
            SnapshotImport.run(local, source, anchor, wanted);
        }
    }

    /// Replaces lost clusters of the local snapshots with those that another member can read, and returns whether it
    /// had
    /// any. Of many clusters it tries a random selection.
    public static boolean repair(SnapshotDevice local, Peer holder) throws IOException, InterruptedException {
        Map<String, List<Extent>> lost = LostClusters.find(local);
        if (lost.isEmpty()) {
            return false;
        }
        try (HistoryClient source = HistoryClient.connect(holder);
                HistoryClient target = HistoryClient.local(local)) {
            lost.keySet().retainAll(snapshots(source));
            Set<Long> repaired = new HashSet<>();
            for (var snapshot : lost.entrySet()) {
                for (Piece piece : select(snapshot.getKey(), snapshot.getValue())) {
                    // The older snapshots normally share the cluster.
                    if (!repaired.contains(piece.offset()) && tryCopy(source, piece, target)) {
                        repaired.add(piece.offset());
                    }
                }
            }
            return !repaired.isEmpty();
        }
    }

    /// Replaces ranges of a snapshot with a holder's copy, and returns whether the holder had any.
    ///
    /// @param ranges offsets in bytes, of whole clusters. The replaced ones are removed
    public static boolean replace(SnapshotDevice local, Peer holder, String snapshot, RangeSet ranges)
            throws IOException, InterruptedException {
        long before = ranges.count();
        try (HistoryClient source = HistoryClient.connect(holder);
                HistoryClient target = HistoryClient.local(local)) {
            for (RangeSet.Run run : snapshots(source).contains(snapshot) ? ranges.runs() : List.<RangeSet.Run>of()) {
                for (long at = run.first(); at < run.end(); at += SnapshotScrub.PATCH_BYTES_MAX) {
                    Piece piece = new Piece(snapshot, at, Math.min(SnapshotScrub.PATCH_BYTES_MAX, run.end() - at));
                    if (tryCopy(source, piece, target)) {
                        long _ = ranges.remove(at, at + piece.length());
                    }
                }
            }
        }
        return ranges.count() < before;
    }

    private static List<String> snapshots(HistoryClient holder) throws IOException, InterruptedException {
        return holder.parts().stream()
                .filter(SegmentSource.Part::durable)
                .map(SegmentSource.Part::snapshot)
                .toList();
    }

    /// Returns false if the source cannot read the piece either.
    private static boolean tryCopy(HistoryClient source, Piece piece, HistoryClient target)
            throws IOException, InterruptedException {
        try {
            source.copy(piece, target);
            return true;
        } catch (QmpException _) {
            return false;
        }
    }

    private static List<Piece> select(String snapshot, List<Extent> ranges) {
        long clusters = ranges.stream().mapToLong(Extent::length).sum() / CLUSTER_BYTES;
        return ranges.stream()
                .flatMap(range -> LongStream.iterate(range.offset(), at -> at < range.end(), at -> at + CLUSTER_BYTES)
                        .filter(_ -> ThreadLocalRandom.current().nextLong(clusters + 1) < REPAIRS)
                        .mapToObj(at -> new Piece(snapshot, at, Math.min(CLUSTER_BYTES, range.end() - at))))
                .toList();
    }
}
