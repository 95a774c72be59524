package dev.lockstep.repagent.hub;

import dev.lockstep.repagent.hub.Segment.Span;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Makes one segment of several. Clusters that lie next to each other become one run.
final class Merging {
    private final OpenSegment merged;
    private final ByteBuffer together = ByteBuffer.allocate(OpenSegment.SAVED_BYTES_MAX);

    /// The first cluster of what is together.
    private long key;

    private Merging(OpenSegment merged) {
        this.merged = merged;
    }

    /// @param some complete segments, oldest first
    static SealedSegment merge(Folder folder, Span span, List<Segment> some) throws IOException {
        Segment first = some.getFirst();
        long confirmed = ((SealedSegment) some.getLast()).confirmed();
        boolean done = false;
        try (OpenSegment merged = OpenSegment.create(folder, span, first.start(), confirmed)) {
            Merging merging = new Merging(merged);
            MergedSegments.walk(some, 0, Long.MAX_VALUE, merging::take);
            merging.flush();
            merged.confirm(confirmed);
            SealedSegment sealed = merged.seal();
            done = true;
            return sealed;
        } finally {
            if (!done) {
                folder.delete(span.fileName());
            }
        }
    }

    private void take(long from, long to, MergedSegments.@Nullable Saved saved) throws IOException {
        if (saved == null) {
            return;
        }
        if (saved.run().isZeroes()) {
            flush();
            merged.saveZeroes(from, (int) (to - from));
            return;
        }
        if (from != key + together.position() / SavedRun.CLUSTER_BYTES) {
            flush();
        }
        long at = from;
        while (at < to) {
            if (!together.hasRemaining()) {
                flush();
            }
            if (together.position() == 0) {
                key = at;
            }
            int room = together.remaining() / SavedRun.CLUSTER_BYTES;
            int count = (int) Math.min(to - at, room);
            int end = together.position() + count * SavedRun.CLUSTER_BYTES;
            saved.read(at, 0, together.limit(end));
            together.limit(together.capacity());
            at += count;
        }
    }

    private void flush() throws IOException {
        if (together.position() > 0) {
            merged.save(key, together.flip());
            together.clear();
        }
    }
}
