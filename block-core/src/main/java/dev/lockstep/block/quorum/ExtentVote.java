package dev.lockstep.block.quorum;

import dev.lockstep.block.Extent;
import dev.lockstep.block.Extent.Kind;
import java.util.ArrayList;
import java.util.List;

/// Combines the extents of two quorum children.
final class ExtentVote {
    private ExtentVote() {}

    /// Returns extents that are zero only where both lists are, and holes only where both are. The
    /// result ends where the shorter list does.
    static List<Extent> agree(List<Extent> left, List<Extent> right) {
        List<Extent> agreed = new ArrayList<>();
        int a = 0;
        int b = 0;
        while (a < left.size() && b < right.size()) {
            Extent one = left.get(a);
            Extent other = right.get(b);
            long start = Math.max(one.offset(), other.offset());
            long end = Math.min(one.end(), other.end());
            agreed.add(Extent.of(start, end - start, agree(one.kind(), other.kind())));
            a += one.end() == end ? 1 : 0;
            b += other.end() == end ? 1 : 0;
        }
        return agreed;
    }

    private static Kind agree(Kind one, Kind other) {
        if (one == other) {
            return one;
        }
        return one == Kind.DATA || other == Kind.DATA ? Kind.DATA : Kind.ZERO;
    }
}
