package dev.lockstep.repagent.agent;

import dev.lockstep.repagent.Message;
import io.netty.buffer.ByteBuf;
import io.netty.buffer.PooledByteBufAllocator;
import io.netty.buffer.Unpooled;
import java.nio.ByteBuffer;

/// The data of a message that waits to be sent. It lies outside the Java heap, where a full queue
/// would slow every collection.
///
/// @param memory what the data lies in; released once for each payload
/// @param data all of it, between position and limit
record Payload(ByteBuf memory, ByteBuffer data) {
    /// No data.
    static final Payload NOTHING = new Payload(Unpooled.EMPTY_BUFFER, Message.NOTHING);

    private static final PooledByteBufAllocator ALLOCATOR =
            new PooledByteBufAllocator(true, 0, 2, 8192, 9, 64, 32, false);

    /// Room for what is to be read.
    static Payload room(int bytes) {
        ByteBuf own = ALLOCATOR.directBuffer(bytes, bytes);
        return new Payload(own, own.nioBuffer(0, bytes));
    }

    /// A copy of what remains in a buffer.
    static Payload copyOf(ByteBuffer data) {
        Payload copy = room(data.remaining());
        copy.data().put(0, data, data.position(), data.remaining());
        return copy;
    }

    int bytes() {
        return data.remaining();
    }

    void release() {
        memory.release();
    }
}
