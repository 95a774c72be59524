package dev.lockstep.repagent.hub;

import java.io.IOException;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// What several segments, oldest first, have together: of a cluster that more than one of them
/// saved, the oldest bytes.
final class MergedSegments {
    /// Whoever is told what there is, piece by piece, without gaps.
    @FunctionalInterface
    interface Visitor {
        /// Clusters that are alike.
        ///
        /// @param segment who saved them, or null if nobody did
        /// @param position where their bytes are in the segment, see [SavedRun#position]
        void visit(long from, long to, @Nullable Segment segment, long position) throws IOException;
    }

    private MergedSegments() {}

    /// Tells of the clusters from one key to before another.
    static void walk(List<Segment> all, long from, long to, Visitor visitor) throws IOException {
        List<Segment> segments =
                all.stream().filter(segment -> segment.mayHave(from, to)).toList();
        @Nullable SavedRun[] next = new SavedRun[segments.size()];
        // Those after the first ones are asked when nothing older has the cluster.
        int asked = 0;
        for (long at = from; at < to; ) {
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
            visitor.visit(at, end, found == null ? null : segments.get(index), found == null ? 0 : found.position(at));
            at = end;
        }
    }
}
