package dev.lockstep.nbd.server.transmission;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.PagePipe;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.server.transmission.LoopBuffers.Shared;
import io.netty.buffer.ByteBuf;

/// The fast path: reads and writes of one connection that the event loop executes itself because the device can
/// complete them without blocking. Confined to that loop.
///
/// A large request is executed in pieces through the loop's own buffer, which stays in the CPU cache; that costs
/// half as much as a buffer of the request's size. If the device declines a piece, the header describes the
/// remainder. As with any unacknowledged write, the first pages of an interrupted write may have reached the
/// device.
final class InlineIo {
    /// The maximum size of an inline piece, about 25 us of copying: the loop's buffer minus one page for headers.
    static final int PIECE_BYTES = LoopBuffers.REPLY_BYTES - 4096;

    /// The minimum size of a piece of a write, except the last. Smaller pieces would cost more in system calls than
    /// waiting for more data.
    static final int WRITE_PIECE_BYTES_MIN = 64 << 10;

    /// Every piece of a write except the last ends at a page boundary, since devices work in whole pages.
    private static final int PAGE_MASK = 4096 - 1;

    /// A large write that the device declines has cost an extra copy, so this many following ones skip the fast
    /// path.
    private static final int LARGE_WRITES_SKIPPED = 16;

    /// Result codes returned in place of the length of a written piece; see [Outcome].
    static final int NEEDS_INPUT = 0;

    static final int DECLINED = -1;

    /// The result of one piece.
    enum Outcome {
        /// The piece is complete, and the header describes the remainder.
        DONE,
        /// A write needs more bytes from the socket.
        NEEDS_INPUT,
        /// The device would block, or cannot determine whether it would.
        DECLINED
    }

    private final InlineCalls calls;
    private final Replies replies;
    private final Input input;
    private final Outbox outbox;
    private final LoopBuffers loop;
    private final FairScheduler.Participant participant;
    private final ZeroCopyReads zeroCopy;
    private final PayloadPipe payload;
    private int bytesOfTurn;

    /// Whether the client is a primary. Polling or a nap after its writes would delay it more than a wake-up does.
    boolean isReplica;

    private int largeWritesSkipped;

    InlineIo(
            InlineCalls calls,
            Replies replies,
            Input input,
            Outbox outbox,
            LoopBuffers loop,
            FairScheduler.Participant participant) {
        this.calls = calls;
        this.replies = replies;
        this.input = input;
        this.outbox = outbox;
        this.loop = loop;
        this.participant = participant;
        this.payload = new PayloadPipe(calls, input, outbox, loop, participant);
        this.zeroCopy = new ZeroCopyReads(calls, replies, outbox, loop, participant);
    }

    /// @param idle whether all requests have completed
    void turnEnds(boolean idle) {
        bytesOfTurn = 0;
        outbox.tally.tickEnds();
        loop.scheduler.ended(participant, idle);
    }

    boolean isTurnSpent() {
        return loop.scheduler.isSpent(participant, bytesOfTurn);
    }

    /// Reads one piece directly into the reply buffer, after its header.
    Outcome read(RequestHeader header) throws BlockException {
        if (header.length == 0) {
            outbox.nothing(header.cookie, header.origin);
            return Outcome.DONE;
        }
        boolean inPieces = replies.chunked && !header.wantsOneChunk();
        if (inPieces
                && header.length >= ZeroRuns.PIECE_BYTES
                && calls.gate.readsAsZeroNow(header.offset, header.length)) {
            hole(outbox.room(replies.holeBytes()).bytes, header, (int) header.length);
            header.offset += header.length;
            header.length = 0;
            loop.countRequest();
            outbox.tally.doneInline(header);
            return Outcome.DONE;
        }
        int spliced = zeroCopy.read(header);
        if (spliced > 0) {
            advance(header, spliced);
            return Outcome.DONE;
        }
        int pieceBytes = inPieces ? loop.scheduler.pieceBytes(participant) : PIECE_BYTES;
        if (!inPieces && header.length > pieceBytes) {
            return Outcome.DECLINED;
        }
        int length = (int) Math.min(header.length, pieceBytes);
        int headerBytes = replies.readHeaderBytes;
        Shared room = outbox.room(headerBytes + length);
        ByteBuf out = room.bytes;
        int at = out.writerIndex() + headerBytes;
        if (!calls.readNow(header.offset, room.view(at, length))) {
            return Outcome.DECLINED;
        }
        if (inPieces && length > ZeroRuns.PIECE_BYTES && ZeroRuns.has(out, at, length)) {
            return Outcome.DECLINED;
        }
        int run = inPieces && length <= ZeroRuns.PIECE_BYTES
                ? ZeroRuns.firstSmallRun(calls.gate, header.offset, 1, out, at, length)
                : length;
        if (Math.abs(run) < length) {
            return Outcome.DECLINED;
        }
        if (run < 0) {
            hole(out, header, length);
        } else {
            int flags = flags(header, length);
            replies.data(out, flags, header.cookie, header.origin, header.offset, length);
            out.writerIndex(at + length);
        }
        zeroCopy.copied(length);
        advance(header, length);
        return Outcome.DONE;
    }

    private void hole(ByteBuf out, RequestHeader header, int length) {
        int flags = flags(header, length);
        replies.hole(out, flags, header.cookie, header.origin, header.offset, length);
    }

    private static int flags(RequestHeader header, int length) {
        return length == header.length ? NbdProtocol.REPLY_FLAG_DONE : 0;
    }

    /// Whether a pipe may hold payload bytes of the current write.
    boolean isPiping() {
        return payload.isInUse();
    }

    /// Moves the payload bytes already received for the current write to the buffer of its slow-path request.
    void movePayloadTo(ByteBuf buffer) {
        payload.moveTo(buffer);
    }

    /// Gives up all memory that a call may still access.
    ///
    /// @param bytes the input that was being decoded
    void leaveTo(LateCall call, ByteBuf bytes) {
        payload.abandon();
        outbox.leaveTo(call);
        input.leaveTo(call, bytes);
    }

    /// Abandons the current write.
    ///
    /// @return the number of payload bytes that were already taken from the socket
    int dropPayload() {
        return payload.end();
    }

    /// Whether most of the request's payload should stay in the socket for now.
    boolean leavesPayload(RequestHeader header) {
        return header.type == NbdProtocol.CMD_WRITE
                && header.length > PIECE_BYTES
                && (spares(header) || outbox.isPlain());
    }

    /// Whether the request's payload needs a separate buffer.
    private boolean spares(RequestHeader header) {
        return header.type == NbdProtocol.CMD_WRITE
                && header.length > PIECE_BYTES
                && (header.isFua() || largeWritesSkipped > 0);
    }

    /// Writes one piece directly from the received data, and replies after the last.
    Outcome write(RequestHeader header, ByteBuf bytes) throws BlockException {
        if (header.length == 0) {
            outbox.success(header.cookie, header.origin);
            return Outcome.DONE;
        }
        if (header.isFua()) {
            return Outcome.DECLINED;
        }
        if (spares(header)) {
            largeWritesSkipped--;
            return Outcome.DECLINED;
        }
        PagePipe pipe = payload.pipeFor(header, bytes);
        int written = pipe == null ? copy(header, bytes) : payload.write(pipe, header, bytes);
        if (written == NEEDS_INPUT) {
            return Outcome.NEEDS_INPUT;
        }
        if (written == DECLINED) {
            if (header.length > PIECE_BYTES) {
                largeWritesSkipped = LARGE_WRITES_SKIPPED;
            }
            return Outcome.DECLINED;
        }
        advance(header, written);
        if (header.length == 0) {
            payload.end();
            outbox.success(header.cookie, header.origin);
        }
        return Outcome.DONE;
    }

    /// Answers a flush, or returns false if the device has something to make durable.
    boolean flush(RequestHeader header) {
        if (!calls.gate.flushNow()) {
            return false;
        }
        outbox.tally.done(header.type, false, 0, header.beganNanos);
        outbox.success(header.cookie, header.origin);
        return true;
    }

    /// Writes from the buffer that the socket was read into.
    ///
    /// @return how many bytes were written, or [#NEEDS_INPUT] or [#DECLINED]
    private int copy(RequestHeader header, ByteBuf bytes) throws BlockException {
        int length = pieceOf(header, Math.min(bytes.readableBytes(), PIECE_BYTES));
        if (length == NEEDS_INPUT) {
            return length;
        }
        if (!calls.writeNow(header.offset, input.view(bytes, bytes.readerIndex(), length))) {
            return DECLINED;
        }
        bytes.skipBytes(length);
        return length;
    }

    /// Returns the length of the next piece of a write, given the available payload bytes, if they are enough.
    static int pieceOf(RequestHeader header, int available) {
        if (available >= header.length) {
            return (int) header.length;
        }
        int length = available - ((int) (header.offset + available) & PAGE_MASK);
        return length < WRITE_PIECE_BYTES_MIN ? NEEDS_INPUT : length;
    }

    private void advance(RequestHeader header, int length) {
        header.offset += length;
        header.length -= length;
        bytesOfTurn += length;
        if (!isReplica) {
            loop.countRequest();
        }
        if (header.length == 0) {
            outbox.tally.doneInline(header);
        }
    }
}
