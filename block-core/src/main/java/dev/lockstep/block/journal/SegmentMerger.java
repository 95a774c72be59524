package dev.lockstep.block.journal;

import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.journal.Segment.Span;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Writes one segment from several. Adjacent clusters are combined into runs.
public final class SegmentMerger {
    private final OpenSegment merged;
    private final ClusterBitmap needless;
    private final ByteBuffer pending = ByteBuffer.allocate(OpenSegment.SAVED_BYTES_MAX);

    /// The key of the first cluster in the buffer.
    private long key;

    private SegmentMerger(OpenSegment merged, ClusterBitmap needless) {
        this.merged = merged;
        this.needless = needless;
    }

    /// Merges sealed segments, given oldest first.
    public static SealedSegment merge(SegmentDirectory directory, Span span, List<Segment> some) throws IOException {
        return merge(directory, span, some, new ClusterBitmap(0));
    }

    /// Merges sealed segments, given oldest first, into a durable one.
    ///
    /// @param needless the clusters that may be left out, by key
    static SealedSegment merge(SegmentDirectory directory, Span span, List<Segment> some, ClusterBitmap needless)
            throws IOException {
        Segment first = some.getFirst();
        long confirmed = ((SealedSegment) some.getLast()).confirmed();
        boolean done = false;
        try (OpenSegment merged = OpenSegment.create(directory, span, first.start(), confirmed)) {
            SegmentMerger merging = new SegmentMerger(merged, needless);
            MergedSegments.walk(some, 0, Long.MAX_VALUE, merging::take);
            merging.flush();
            merged.confirm(confirmed);
            SealedSegment sealed = merged.seal(true);
            done = true;
            return sealed;
        } finally {
            if (!done) {
                directory.delete(span.fileName());
            }
        }
    }

    private void take(long from, long to, MergedSegments.@Nullable Saved saved) throws IOException {
        if (saved == null || (to <= needless.size() && needless.allSet(from, to))) {
            return;
        }
        if (saved.run().isZeroes()) {
            flush();
            merged.saveZeroes(from, (int) (to - from));
        } else if (saved.run().position() == SavedRun.LOST && needless.size() > 0) {
            // A snapshot stays usable without the cluster. For the hub it is damage, which fails the merge.
            flush();
            merged.saveLost(from);
        } else if (to > needless.size()) {
            copy(from, to, saved);
        } else {
            for (long at = needless.nextClear(from, to), end; at < to; at = needless.nextClear(end, to)) {
                end = needless.nextSet(at, to);
                copy(at, end, saved);
            }
        }
    }

    private void copy(long from, long to, MergedSegments.Saved saved) throws IOException {
        if (from != key + pending.position() / SavedRun.CLUSTER_BYTES) {
            flush();
        }
        long at = from;
        while (at < to) {
            if (!pending.hasRemaining()) {
                flush();
            }
            if (pending.position() == 0) {
                key = at;
            }
            int room = pending.remaining() / SavedRun.CLUSTER_BYTES;
            int count = (int) Math.min(to - at, room);
            int end = pending.position() + count * SavedRun.CLUSTER_BYTES;
            saved.read(at, 0, pending.limit(end));
            pending.limit(pending.capacity());
            at += count;
        }
    }

    private void flush() throws IOException {
        if (pending.position() > 0) {
            merged.save(key, pending.flip());
            pending.clear();
        }
    }
}
