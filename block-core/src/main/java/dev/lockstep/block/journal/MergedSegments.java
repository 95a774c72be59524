package dev.lockstep.block.journal;

import dev.lockstep.block.Zeroes;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Walks several segments, oldest first, as if they were one. If more than one has a cluster, the oldest wins.
public final class MergedSegments {
    /// Receives the pieces of a range in order, without gaps.
    @FunctionalInterface
    public interface Visitor {
        /// Receives consecutive clusters that come from the same run.
        ///
        /// @param saved where their before-images are, or null if no segment has them
        void visit(long from, long to, @Nullable Saved saved) throws IOException;
    }

    /// A run and the segment that holds it.
    public record Saved(Segment segment, SavedRun run) {
        /// Fills the buffer, starting `skip` bytes after the start of the cluster `key`.
        void read(long key, long skip, ByteBuffer target) throws IOException {
            if (run.isZeroes()) {
                Zeroes.put(target);
            } else {
                segment.read(run, (key - run.key()) * SavedRun.CLUSTER_BYTES + skip, target);
            }
        }
    }

    private MergedSegments() {}

    /// Visits the clusters from the key `from` to before `to`.
    public static void walk(List<Segment> all, long from, long to, Visitor visitor) throws IOException {
        walk(all, from, to, Long.MAX_VALUE, visitor);
    }

    /// Visits the clusters from the key `from` to before `to`, but stops after `piecesMax` calls.
    static void walk(List<Segment> all, long from, long to, long piecesMax, Visitor visitor) throws IOException {
        List<Segment> segments =
                all.stream().filter(segment -> segment.mayHave(from, to)).toList();
        @Nullable SavedRun[] next = new SavedRun[segments.size()];
        // A newer segment is consulted only when no older one has the cluster.
        int asked = 0;
        for (long at = from, pieces = 0; at < to && pieces < piecesMax; pieces++) {
            long end = to;
            SavedRun found = null;
            int index = -1;
            while (found == null && ++index < next.length) {
                SavedRun run = next[index];
                if (index == asked || (run != null && run.end() <= at)) {
                    run = segments.get(index).next(at);
                    next[index] = run;
                    asked = Math.max(asked, index + 1);
                }
                if (run != null) {
                    found = run.key() <= at ? run : null;
                    end = Math.min(end, found == null ? run.key() : run.end());
                }
            }
            visitor.visit(at, end, found == null ? null : new Saved(segments.get(index), found));
            at = end;
        }
    }
}
