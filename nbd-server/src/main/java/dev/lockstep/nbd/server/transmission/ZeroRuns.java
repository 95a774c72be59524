package dev.lockstep.nbd.server.transmission;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.nbd.NbdProtocol;
import io.netty.buffer.ByteBuf;
import io.netty.buffer.ByteBufAllocator;
import io.netty.buffer.CompositeByteBuf;
import io.netty.buffer.Unpooled;
import java.util.ArrayList;
import java.util.List;

/// Finds zeroes in the data of a read, and replies with holes in their place.
///
/// Scanning the data is cheaper than querying the device's extents first: the first few bytes of a piece usually
/// show that it is not zero, while a file system such as tmpfs may walk its whole map. Scanning also finds zeroes
/// that were written as data.
public final class ZeroRuns {
    /// The granularity of holes in a read reply, except at its end. It makes a hole's header negligible and keeps
    /// the number of chunks small.
    public static final int PIECE_BYTES = 64 << 10;

    private ZeroRuns() {}

    /// Whether any piece of the bytes read holds only zeroes.
    static boolean has(ByteBuf read, int at, int length) {
        int end = at + length;
        for (int piece = at; piece < end; piece += PIECE_BYTES) {
            if (isZero(read, piece, end)) {
                return true;
            }
        }
        return false;
    }

    /// Returns the length of the first run of data or holes in a read of at most one piece, negated
    /// for a hole.
    ///
    /// Only what the device itself knows as a hole splits such a read. Blocks that merely end in
    /// zeroes are common, and are cheaper to send whole.
    ///
    /// @param offset the device offset of the byte at index `at`
    /// @param blockBytes the export's minimum block size
    static int firstSmallRun(Gate gate, long offset, int blockBytes, ByteBuf read, int at, int length)
            throws BlockException {
        if (isZero(read, at, at + length)) {
            return -length;
        }
        int unit = Math.max(SECTOR_BYTES, blockBytes);
        if (length <= unit || offset % unit != 0) {
            return length;
        }
        boolean hole = isHole(gate, offset, read, at, unit);
        int run = unit;
        while (run < length && isHole(gate, offset + run, read, at + run, Math.min(unit, length - run)) == hole) {
            run += unit;
        }
        return hole ? -Math.min(run, length) : Math.min(run, length);
    }

    private static boolean isHole(Gate gate, long offset, ByteBuf read, int at, int length) throws BlockException {
        return length > NbdProtocol.OFFSET_HOLE_BYTES
                && read.getLong(at) == 0
                && gate.readsAsZeroNow(offset, length)
                && isZero(read, at, at + length);
    }

    /// Builds the whole reply to a read.
    ///
    /// @param read the data, at [Request#READ_AT], with its indices at the start of the header. It becomes a part
    ///     of the result
    static ByteBuf reply(Replies replies, Request request, Gate gate, int blockBytes, ByteBuf read)
            throws BlockException {
        int at = Request.READ_AT;
        int end = at + (int) request.length;
        List<Integer> runs = new ArrayList<>();
        for (int run = at; run < end; run += Math.abs(runs.getLast())) {
            runs.add(
                    request.length <= PIECE_BYTES
                            ? firstSmallRun(gate, request.offset + (run - at), blockBytes, read, run, end - run)
                            : firstRun(read, run, end));
        }
        if (runs.isEmpty() || runs.getFirst() == end - at) {
            put(replies, request, read, false, at, end);
            return read.writerIndex(end);
        }
        CompositeByteBuf reply = new CompositeByteBuf(ByteBufAllocator.DEFAULT, true, 1024);
        int runEnd = at;
        for (int length : runs) {
            int run = runEnd;
            runEnd += Math.abs(length);
            boolean zero = length < 0;
            ByteBuf header = Unpooled.directBuffer(replies.holeBytes());
            put(replies, request, header, zero, run, runEnd);
            reply.addComponent(true, header);
            if (!zero) {
                reply.addComponent(true, read.retainedSlice(run, runEnd - run));
            }
        }
        read.release();
        return reply;
    }

    /// Appends the chunk for the bytes in `[from, to)`. For a data chunk, appends only the header.
    private static void put(Replies replies, Request request, ByteBuf out, boolean zero, int from, int to) {
        int at = Request.READ_AT;
        int flags = request.isLast && to == at + request.length ? NbdProtocol.REPLY_FLAG_DONE : 0;
        long offset = request.offset + (from - at);
        if (zero) {
            replies.hole(out, flags, request.cookie, request.origin, offset, to - from);
        } else {
            replies.data(out, flags, request.cookie, request.origin, offset, to - from);
        }
    }

    /// Returns the length of the run of like pieces at `at`, negated if they are zeroes.
    private static int firstRun(ByteBuf read, int at, int end) {
        boolean zero = isZero(read, at, end);
        int next = at + PIECE_BYTES;
        while (next < end && isZero(read, next, end) == zero) {
            next += PIECE_BYTES;
        }
        return zero ? at - Math.min(next, end) : Math.min(next, end) - at;
    }

    /// Whether the piece at `at` holds only zeroes, and a hole in its place would be shorter.
    private static boolean isZero(ByteBuf read, int at, int end) {
        int length = Math.min(PIECE_BYTES, end - at);
        return length > NbdProtocol.OFFSET_HOLE_BYTES
                && read.getLong(at) == 0
                && Zeroes.fill(read.nioBuffer(at, length));
    }
}
