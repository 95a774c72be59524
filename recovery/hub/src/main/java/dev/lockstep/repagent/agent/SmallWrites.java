package dev.lockstep.repagent.agent;

import dev.lockstep.repagent.Message.ProtectedWrite;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.agent.QueuedMessage.Write;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.ArrayList;
import java.util.List;

/// The newest small writes of a [SendQueue], already encoded for the wire. Each write is copied once, and the
/// sender handles them as one block. Guarded by the queue's lock.
final class SmallWrites {
    /// The largest small write. Copying it holds the lock for a few microseconds.
    static final int BYTES_MAX = 64 << 10;

    private static final int CAPACITY_BYTES = 1 << 20;
    /// An upper bound for the header and command of a write.
    private static final int HEAD_BYTES = 128;

    private Payload memory = Payload.NOTHING;
    /// The whole buffer. The writes not yet taken lie between `start` and the position.
    private ByteBuffer room = ByteBuffer.allocate(0);

    private int start;
    private List<Write> writes = new ArrayList<>();

    /// Whether a write with this much data fits.
    boolean fits(int bytes) {
        return room.remaining() >= HEAD_BYTES + bytes;
    }

    /// Allocates a new buffer. All writes must have been taken.
    void renew() {
        Payload next = Payload.room(CAPACITY_BYTES);
        release();
        memory = next;
        room = next.data().order(ByteOrder.LITTLE_ENDIAN);
    }

    /// Releases the buffer. All writes must have been taken.
    void release() {
        memory.release();
        memory = Payload.NOTHING;
        room = ByteBuffer.allocate(0);
        start = 0;
    }

    /// Appends a write that fits.
    ///
    /// @return the bytes charged to the queue
    int add(Write write, ProtectedWrite message) {
        int before = room.position();
        MessageChannel.encode(message, room);
        writes.add(write);
        return QueuedMessage.OWN_BYTES + room.position() - before;
    }

    boolean isEmpty() {
        return writes.isEmpty();
    }

    /// Removes and returns the writes added since the previous call. There must be at least one.
    QueuedMessage take() {
        Payload encoded = new Payload(memory.memory().retain(), room.slice(start, room.position() - start));
        QueuedMessage all = new QueuedMessage(null, writes, encoded);
        writes = new ArrayList<>();
        start = room.position();
        return all;
    }
}
