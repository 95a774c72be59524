package dev.lockstep.nbd.server.transmission;

import io.netty.buffer.ByteBuf;
import io.netty.buffer.Unpooled;
import io.netty.channel.Channel;
import java.nio.ByteBuffer;
import org.jspecify.annotations.Nullable;

/// Holds one connection's bytes between the socket and the decoder: in a buffer of the loop during a tick, and in a
/// private buffer between ticks. Confined to the event loop.
final class Input {
    private final Channel channel;
    private final LoopBuffers buffers;

    /// Bytes that were read but not decoded: a partial request, or all input while the connection is suspended.
    private @Nullable ByteBuf carry;

    /// The buffer of the last socket read. It begins with the carried-over bytes.
    private @Nullable ByteBuf last;

    /// The number of buffers that were read and wait to be decoded.
    int arrivals;

    Input(Channel channel, LoopBuffers buffers) {
        this.channel = channel;
        this.buffers = buffers;
    }

    /// Returns the retained buffer for the next read.
    ///
    /// @param headersOnly whether a large payload is expected, which should be read into a separate buffer
    ByteBuf next(boolean headersOnly) {
        if (arrivals > 0) {
            // Netty reads a socket to its end if the peer has shut down its output.
            return channel.alloc().directBuffer(LoopBuffers.INPUT_BYTES);
        }
        ByteBuf left = carry;
        int kept = left == null ? 0 : left.readableBytes();
        ByteBuf input = bufferFor(kept, headersOnly);
        if (left != null) {
            input.writeBytes(left, left.readerIndex(), kept);
        }
        last = input;
        return input;
    }

    /// Carries over a copy of the undecoded bytes, because a call may still write from their buffer.
    void leaveTo(LateCall call, ByteBuf input) {
        call.keep(input.retain());
        buffers.leaveTo(call);
        drop();
        keep(input.slice());
    }

    /// Returns all undecoded bytes, including the newly received `input`.
    ByteBuf received(ByteBuf input) {
        boolean hasCarry = isSame(input, last);
        last = null;
        ByteBuf left = carry;
        if (left == null) {
            return input;
        }
        if (hasCarry) {
            carry = null;
            left.release();
            return input;
        }
        return left.discardSomeReadBytes().writeBytes(input);
    }

    /// Carries the undecoded bytes over to the next tick.
    void keep(ByteBuf input) {
        int left = input.readableBytes();
        if (left == 0) {
            drop();
            return;
        }
        if (!isSame(input, carry)) {
            carry = channel.alloc().directBuffer(left).writeBytes(input);
        }
        if (left > LoopBuffers.INPUT_BYTES / 2) {
            channel.config().setAutoRead(false);
        }
    }

    /// Returns the carried-over bytes, which may be none.
    ByteBuf kept() {
        return carry == null ? Unpooled.EMPTY_BUFFER : carry;
    }

    boolean hasCarry() {
        return carry != null;
    }

    void drop() {
        ByteBuf left = carry;
        if (left != null) {
            carry = null;
            left.release();
        }
    }

    /// Returns a view of a part of `input` for a device call, valid until the next call.
    ByteBuffer view(ByteBuf input, int index, int length) {
        return isSame(input, buffers.input.bytes) ? buffers.input.view(index, length) : input.nioBuffer(index, length);
    }

    /// Returns an empty, retained buffer that is larger than the carried-over bytes. The largest size is needed
    /// only if the peer shuts down its output while the connection is suspended, because the socket is then read to
    /// the end.
    private ByteBuf bufferFor(int kept, boolean headersOnly) {
        if (kept > LoopBuffers.INPUT_BYTES / 2) {
            return channel.alloc().directBuffer(kept + LoopBuffers.INPUT_BYTES);
        }
        boolean small = headersOnly && kept < LoopBuffers.HEADER_INPUT_BYTES / 2;
        return (small ? buffers.headerInput : buffers.input).bytes.clear().retain();
    }

    /// Compares identity; `ByteBuf.equals` compares contents.
    @SuppressWarnings("ReferenceEquality")
    static boolean isSame(ByteBuf one, @Nullable ByteBuf other) {
        return one == other;
    }
}
