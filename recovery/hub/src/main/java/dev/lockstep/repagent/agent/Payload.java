package dev.lockstep.repagent.agent;

import dev.lockstep.repagent.Message;
import io.netty.buffer.ByteBuf;
import io.netty.buffer.PooledByteBufAllocator;
import io.netty.buffer.Unpooled;
import java.nio.ByteBuffer;

/// The data of a queued message. It is kept off the Java heap, where a full queue would slow every garbage
/// collection.
///
/// @param memory the buffer that holds the data; released once for each payload
/// @param data the data, between position and limit
record Payload(ByteBuf memory, ByteBuffer data) {
    /// An empty payload.
    static final Payload NOTHING = new Payload(Unpooled.EMPTY_BUFFER, Message.NOTHING);

    private static final PooledByteBufAllocator ALLOCATOR =
            new PooledByteBufAllocator(true, 0, 2, 8192, 9, 64, 32, false);

    /// Allocates an uninitialised payload.
    static Payload room(int bytes) {
        ByteBuf own = ALLOCATOR.directBuffer(bytes, bytes);
        return new Payload(own, own.nioBuffer(0, bytes));
    }

    /// Copies the remaining bytes of a buffer.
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
