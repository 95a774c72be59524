package dev.lockstep.nbd.server.transmission;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.PagePipe;
import io.netty.buffer.ByteBuf;
import org.jspecify.annotations.Nullable;

/// Splices the payload of a large write from the socket to the device, which saves one of two copies. Confined to
/// the event loop.
///
/// The bytes that were read together with the header, and the first bytes after a wait, are already in a buffer and
/// are copied into the pipe.
final class PayloadPipe {
    /// The minimum number of bytes that yields a piece at any offset, given that a piece ends at a page boundary.
    private static final int PIECE_BYTES_MIN = InlineIo.WRITE_PIECE_BYTES_MIN + LoopBuffers.PAGE_BYTES;

    private final InlineCalls calls;
    private final Input input;
    private final Outbox outbox;
    private final LoopBuffers loop;
    private final FairScheduler.Participant participant;

    /// Holds the unwritten payload of the current write; null between large writes.
    private @Nullable PagePipe pipe;

    PayloadPipe(
            InlineCalls calls, Input input, Outbox outbox, LoopBuffers loop, FairScheduler.Participant participant) {
        this.calls = calls;
        this.input = input;
        this.outbox = outbox;
        this.loop = loop;
        this.participant = participant;
    }

    /// The pipe for the next piece, if much of the payload is still in the socket.
    @Nullable
    PagePipe pipeFor(RequestHeader header, ByteBuf bytes) {
        if (pipe == null
                && header.length > InlineIo.PIECE_BYTES
                && bytes.readableBytes() < InlineIo.WRITE_PIECE_BYTES_MIN
                && outbox.isPlain()) {
            pipe = loop.takePipe();
        }
        return pipe;
    }

    /// Writes a piece as soon as the socket has enough data.
    ///
    /// @param payload the pipe that [#pipeFor] returned
    /// @return the number of bytes written, or [InlineIo#NEEDS_INPUT] or [InlineIo#DECLINED]
    int write(PagePipe payload, RequestHeader header, ByteBuf bytes) throws BlockException {
        int buffered = (int) Math.min(bytes.readableBytes(), header.length - payload.held());
        if (buffered > 0) {
            int taken = payload.put(input.view(bytes, bytes.readerIndex(), buffered));
            bytes.skipBytes(taken);
            if (taken < buffered) {
                return InlineIo.DECLINED; // small pieces have filled the pipe
            }
        }
        int pieceBytes = Math.max(loop.scheduler.spliceBytes(participant), PIECE_BYTES_MIN);
        int wanted = (int) Math.min(header.length, pieceBytes) - payload.held();
        if (wanted > 0 && input.arrivals == 0) {
            payload.receive(outbox.socket(), wanted);
        }
        int length = InlineIo.pieceOf(header, payload.held());
        if (length == InlineIo.NEEDS_INPUT) {
            return length;
        }
        int written = calls.storeNow(header.offset, length, payload);
        return written == 0 ? InlineIo.DECLINED : written;
    }

    boolean isInUse() {
        return pipe != null;
    }

    /// Ends the current write, whose pipe now belongs to a [LateCall].
    void abandon() {
        pipe = null;
    }

    /// Moves the pipe's contents to the buffer of the request that continues on the slow path.
    void moveTo(ByteBuf payload) {
        PagePipe held = pipe;
        if (held != null) {
            int length = held.held();
            held.take(payload.nioBuffer(0, length));
            payload.writerIndex(length);
            end();
        }
    }

    /// Ends the current write.
    ///
    /// @return the number of payload bytes that were taken from the socket and are discarded
    int end() {
        PagePipe held = pipe;
        if (held == null) {
            return 0;
        }
        int dropped = held.held();
        pipe = null;
        loop.recycle(held);
        return dropped;
    }
}
