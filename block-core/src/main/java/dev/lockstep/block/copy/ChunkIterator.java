package dev.lockstep.block.copy;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.graph.Gate;
import java.util.List;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// Splits a device into chunks and hands them to workers in order. Thread-safe.
///
/// It requests the extents of the whole remaining range, and again when an answer ends early. Few long requests are
/// cheapest for files, and each device limits the number of extents that it returns.
final class ChunkIterator {
    /// The largest zero chunk, so that progress is visible and an error ends a copy soon.
    private static final long ZERO_BYTES_MAX = 1 << 30;

    /// The content of a chunk.
    enum Content {
        /// Known to read as zeroes.
        ZERO,
        /// Data, at most one request long.
        DATA,
        /// Not selected for copying.
        LEFT_OUT
    }

    /// A chunk for one worker.
    ///
    /// @param number its index, from 0
    record Piece(long number, long offset, long length, Content content) {
        boolean zero() {
            return content == Content.ZERO;
        }
    }

    private final Gate source;
    private final long end;
    private final int requestBytes;
    private final int alignment;
    private final boolean useExtents;
    private final boolean topLayerOnly;

    /// Guards the fields below.
    private final ReentrantLock lock = new ReentrantLock();

    private long position;
    private long number;
    private List<Extent> extents = List.of();
    private int next;

    /// The first `length` bytes of a device.
    ChunkIterator(Gate source, long length, CopyOptions options) {
        this(source, 0, length, options);
    }

    /// The range from `start` to `end`.
    ChunkIterator(Gate source, long start, long end, CopyOptions options) {
        this.source = source;
        this.position = start;
        this.end = end;
        this.requestBytes = options.requestBytes();
        this.alignment = options.alignment();
        this.useExtents = options.useExtents();
        this.topLayerOnly = options.topLayerOnly();
    }

    /// The next piece, or null at the end.
    @Nullable
    Piece next() throws BlockException {
        lock.lock();
        try {
            if (position >= end) {
                return null;
            }
            Extent extent = current();
            Piece piece = isEmpty(extent) ? empty(extent) : data(extent);
            position += piece.length();
            return piece;
        } finally {
            lock.unlock();
        }
    }

    private boolean isEmpty(Extent extent) {
        boolean empty = extent.kind() != Extent.Kind.DATA || isLeftOut(extent);
        return empty && alignedEnd(extent) > position;
    }

    private boolean isLeftOut(Extent extent) {
        return topLayerOnly && extent.depth() != 1;
    }

    /// The end of an empty extent, rounded down to the alignment: a block that is partly empty is
    /// data.
    private long alignedEnd(Extent extent) {
        return extent.end() >= end ? end : extent.end() & -alignment;
    }

    private Piece empty(Extent extent) {
        long bytes = Math.min(isLeftOut(extent) ? Long.MAX_VALUE : ZERO_BYTES_MAX, alignedEnd(extent) - position);
        return new Piece(number++, position, bytes, isLeftOut(extent) ? Content.LEFT_OUT : Content.ZERO);
    }

    /// Data is split at multiples of the request size, regardless of where its extent begins.
    private Piece data(Extent extent) {
        long alignedEnd = Math.min(end, (extent.end() + alignment - 1) & -alignment);
        long max = requestBytes - position % requestBytes;
        return new Piece(number++, position, Math.min(max, alignedEnd - position), Content.DATA);
    }

    /// The extent that the position lies in.
    private Extent current() throws BlockException {
        while (next < extents.size() && extents.get(next).end() <= position) {
            next++;
        }
        if (next == extents.size()) {
            long rest = end - position;
            extents =
                    useExtents ? source.extents(position, rest) : List.of(Extent.of(position, rest, Extent.Kind.DATA));
            next = 0;
        }
        return extents.get(next);
    }
}
