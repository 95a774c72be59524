package dev.lockstep.repagent.agent;

import dev.lockstep.repagent.Message.ProtectedWrite;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.agent.QueuedMessage.Write;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.ArrayList;
import java.util.List;

/// The newest writes of a [SendQueue], as the bytes that go to the hub: a write is copied once, and
/// who sends does nothing for each of them. Guarded by the queue's lock.
final class SmallWrites {
    /// The longest one: copying it holds the lock for some microseconds.
    static final int BYTES_MAX = 64 << 10;

    private static final int ROOM_BYTES = 1 << 20;
    /// More than a write's header and command take.
    private static final int HEAD_BYTES = 128;

    private Payload memory = Payload.NOTHING;
    /// All of the memory. What was not taken lies between `start` and the position.
    private ByteBuffer room = ByteBuffer.allocate(0);

    private int start;
    private List<Write> writes = new ArrayList<>();

    /// Whether there is room for a write with so much data.
    boolean fits(int bytes) {
        return room.remaining() >= HEAD_BYTES + bytes;
    }

    /// Makes room for any write. All before it were taken.
    void renew() {
        Payload next = Payload.room(ROOM_BYTES);
        release();
        memory = next;
        room = next.data().order(ByteOrder.LITTLE_ENDIAN);
    }

    /// Gives the memory up. All were taken.
    void release() {
        memory.release();
        memory = Payload.NOTHING;
        room = ByteBuffer.allocate(0);
        start = 0;
    }

    /// Adds one that fits.
    ///
    /// @return what it takes of the queue
    int add(Write write, ProtectedWrite message) {
        int before = room.position();
        MessageChannel.encode(message, room);
        writes.add(write);
        return QueuedMessage.OWN_BYTES + room.position() - before;
    }

    boolean isEmpty() {
        return writes.isEmpty();
    }

    /// Those that were added since this was last called; there is one.
    QueuedMessage take() {
        Payload encoded = new Payload(memory.memory().retain(), room.slice(start, room.position() - start));
        QueuedMessage all = new QueuedMessage(null, writes, encoded);
        writes = new ArrayList<>();
        start = room.position();
        return all;
    }
}
