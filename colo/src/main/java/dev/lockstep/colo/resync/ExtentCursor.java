package dev.lockstep.colo.resync;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;

/// Walks the allocation map of a disk with few queries: one serves many scattered ranges, and they grow within a hole.
/// An answer may be as old as the cursor. Not thread-safe.
///
/// @hidden
public final class ExtentCursor {
    private static final long QUERY_BYTES_MIN = 1 << 30;
    private static final int GROWTH = 8;

    /// Returns the extents from the start of a range.
    public interface Query {
        List<Extent> extents(long offset, long length) throws BlockException;
    }

    private final Query query;
    private final long diskBytes;
    private final Deque<Extent> known = new ArrayDeque<>();
    private long queryBytes = QUERY_BYTES_MIN;

    public ExtentCursor(Query query, long diskBytes) {
        this.query = query;
        this.diskBytes = diskBytes;
    }

    /// Returns the extent that contains an offset. Ascending offsets are cheapest.
    Extent at(long offset) throws BlockException {
        while (!known.isEmpty() && known.getFirst().end() <= offset) {
            known.removeFirst();
        }
        if (known.isEmpty() || known.getFirst().offset() > offset) {
            known.clear();
            known.addAll(query.extents(offset, Math.min(queryBytes, diskBytes - offset)));
            boolean endsInHole = known.getLast().kind() != Extent.Kind.DATA;
            queryBytes = endsInHole ? Math.min(queryBytes, diskBytes / GROWTH + 1) * GROWTH : QUERY_BYTES_MIN;
        }
        return known.getFirst();
    }

    /// Returns the end of a range from an offset on in which none of the disks has data; the offset if one has data
    /// there.
    public static long holeEnd(List<ExtentCursor> disks, long offset) throws BlockException {
        long end = Long.MAX_VALUE;
        for (ExtentCursor disk : disks) {
            Extent extent = disk.at(offset);
            end = Math.min(end, extent.kind() == Extent.Kind.DATA ? offset : extent.end());
        }
        return end;
    }

    /// Returns the end of the longest extent of data that one of the disks has at an offset.
    public static long dataEnd(List<ExtentCursor> disks, long offset) throws BlockException {
        long end = offset;
        for (ExtentCursor disk : disks) {
            Extent extent = disk.at(offset);
            end = Math.max(end, extent.kind() == Extent.Kind.DATA ? extent.end() : offset);
        }
        return end;
    }
}
