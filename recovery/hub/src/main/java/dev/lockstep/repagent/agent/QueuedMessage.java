package dev.lockstep.repagent.agent;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.Message.ProtectedWrite;
import dev.lockstep.repagent.MessageChannel;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// An entry of the [SendQueue]: one message, or a batch of [SmallWrites].
///
/// @param message null if the payload holds complete encoded messages
/// @param writes the guest's writes in this entry, which may be dropped; empty for other messages
record QueuedMessage(@Nullable Message message, List<Write> writes, Payload payload) {
    /// The bytes charged to the queue for each message, in addition to its data.
    static final int OWN_BYTES = 256;

    /// The range of a guest's write.
    record Write(Volume volume, long offset, long length) {
        long end() {
            return offset + length;
        }

        /// Marks the range stale instead of sending it. Called under the queue's lock.
        void markStale() {
            volume.markStale(offset, length);
        }

        /// Returns the message for this write.
        ProtectedWrite message(int status, long number, ByteBuffer data) {
            int sectors = (int) (length / SECTOR_BYTES);
            return new ProtectedWrite(volume.id, offset / SECTOR_BYTES, sectors, status, number, data);
        }
    }

    /// Wraps a message that is not a guest's write.
    static QueuedMessage of(Message message) {
        return new QueuedMessage(message, List.of(), Payload.NOTHING);
    }

    /// Returns the bytes charged to the queue.
    int bytes() {
        return OWN_BYTES * Math.max(1, writes.size()) + payload.bytes();
    }

    void sendTo(MessageChannel channel) throws IOException {
        if (message == null) {
            channel.writeEncoded(payload.data().duplicate());
        } else {
            channel.write(message);
        }
    }
}
