package dev.lockstep.block.copy;

import dev.lockstep.block.Extent;
import dev.lockstep.block.Extent.Kind;
import dev.lockstep.block.RangeSet;
import java.util.ArrayList;
import java.util.List;
import java.util.function.LongFunction;
import org.jspecify.annotations.Nullable;

/// Combines the extents of several copies of a disk.
public final class ExtentMaps {
    private ExtentMaps() {}

    /// Returns the parts of a range in which any copy may have data.
    ///
    /// @param query returns the extents of each copy from an offset on; null for a copy that has failed
    public static RangeSet data(long first, long end, LongFunction<List<@Nullable List<Extent>>> query) {
        RangeSet data = new RangeSet();
        for (long at = first, covered; at < end; at = covered) {
            covered = end;
            for (List<Extent> map : query.apply(at)) {
                if (map == null) {
                    return RangeSet.of(first, end);
                }
                covered = Math.min(covered, map.getLast().end());
                map.stream().filter(it -> it.kind() == Kind.DATA).forEach(it -> data.add(it.offset(), it.end()));
            }
        }
        return data;
    }

    /// Returns the end of the zeroes with which all copies of a range begin.
    ///
    /// @param maps the extents of each copy; null for a copy that has failed
    public static long holeEnd(long first, long end, List<@Nullable List<Extent>> maps) {
        long found = end;
        for (List<Extent> map : maps) {
            if (map == null || map.getFirst().kind() == Kind.DATA) {
                return first;
            }
            found = Math.min(found, map.getFirst().end());
        }
        return found;
    }

    /// Returns extents that are zero only where both lists are, and holes only where both are. The
    /// result ends where the shorter list does.
    public static List<Extent> agree(List<Extent> left, List<Extent> right) {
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
