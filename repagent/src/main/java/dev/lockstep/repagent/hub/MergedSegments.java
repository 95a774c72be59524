package dev.lockstep.repagent.hub;

import dev.lockstep.block.Zeroes;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// What several segments, oldest first, have together: of a cluster that more than one of them
/// saved, the oldest bytes.
final class MergedSegments {
    /// Whoever is told what there is, piece by piece, without gaps.
    @FunctionalInterface
    interface Visitor {
        /// Receives consecutive clusters that come from the same run.
        ///
        /// @param saved where their before-images are, or null if no segment has them
        void visit(long from, long to, @Nullable Saved saved) throws IOException;
    }

    /// A run and the segment that holds it.
    record Saved(Segment segment, SavedRun run) {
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

    /// Tells of the clusters from one key to before another.
    static void walk(List<Segment> all, long from, long to, Visitor visitor) throws IOException {
        walk(all, from, to, Long.MAX_VALUE, visitor);
    }

    /// Visits the clusters from the key `from` to before `to`, but stops after `piecesMax` calls.
    static void walk(List<Segment> all, long from, long to, long piecesMax, Visitor visitor) throws IOException {
        List<Segment> segments =
                all.stream().filter(segment -> segment.mayHave(from, to)).toList();
        @Nullable SavedRun[] next = new SavedRun[segments.size()];
        // Those after the first ones are asked when nothing older has the cluster.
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
