package dev.lockstep.block.copy;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;

/// Finds the holes of a disk during one forward pass, with one block status query for many extents. The queries
/// grow within a hole.
///
/// A result may come from an earlier query, so the caller must deal with concurrent writes. Not
/// thread-safe.
@SuppressWarnings("InvalidBlockTag")
public final class ExtentCursor {
    private static final long QUERY_BYTES_MIN = 1 << 30;
    private static final int GROWTH = 8;

    /// A disk's block status query, as [dev.lockstep.block.BlockDevice#extents].
    @FunctionalInterface
    public interface Source {
        /// Describes at least the start of a range.
        List<Extent> extents(long offset, long length) throws BlockException;
    }

    private final Source source;
    private final long end;
    private final Deque<Extent> cached = new ArrayDeque<>();
    private long queryBytes = QUERY_BYTES_MIN;

    /// The zeroes that [#zeroBytes] found last.
    private long zeroStart;

    private long zeroEnd;

    /// Creates a cursor for the bytes before `end`.
    public ExtentCursor(Source source, long end) {
        this.source = source;
        this.end = end;
    }

    /// Returns the part of an extent from `offset` on. The offset must be before the end.
    public Extent at(long offset) throws BlockException {
        while (!cached.isEmpty() && cached.getFirst().end() <= offset) {
            cached.removeFirst();
        }
        if (cached.isEmpty() || cached.getFirst().offset() > offset) {
            cached.clear();
            cached.addAll(source.extents(offset, Math.min(queryBytes, end - offset)));
            boolean endsInHole = cached.getLast().kind() != Extent.Kind.DATA;
            queryBytes = endsInHole ? Math.min(queryBytes, end / GROWTH + 1) * GROWTH : QUERY_BYTES_MIN;
        }
        Extent found = cached.getFirst();
        return Extent.of(offset, Math.min(end, found.end()) - offset, found.kind());
    }

    /// Returns how many bytes from `offset` on are known to read as zeroes.
    public long zeroBytes(long offset) throws BlockException {
        if (zeroStart <= offset && offset < zeroEnd) {
            return zeroEnd - offset;
        }
        long at = offset;
        while (at < end) {
            Extent extent = at(at);
            if (extent.kind() == Extent.Kind.DATA) {
                break;
            }
            at = extent.end();
        }
        zeroStart = offset;
        zeroEnd = at;
        return at - offset;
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
