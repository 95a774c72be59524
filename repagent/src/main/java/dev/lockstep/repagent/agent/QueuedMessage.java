package dev.lockstep.repagent.agent;

import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.Message.ProtectedWrite;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Protocol;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// A message that waits to be sent, or several [SmallWrites].
///
/// @param message null where the payload has whole messages, as they are sent
/// @param writes what guests wrote, and may be dropped; none for everything else
record QueuedMessage(@Nullable Message message, List<Write> writes, Payload payload) {
    /// What a message without data counts for.
    static final int OWN_BYTES = 256;

    /// Where a guest wrote.
    record Write(Volume volume, long offset, long length) {
        long end() {
            return offset + length;
        }

        /// Has the hub read it instead. Called under the queue's lock.
        void markStale() {
            volume.markStale(offset, length);
        }

        /// What tells the hub of it.
        ProtectedWrite message(int status, long number, ByteBuffer data) {
            int sectors = (int) (length / Protocol.SECTOR_BYTES);
            return new ProtectedWrite(volume.id, offset / Protocol.SECTOR_BYTES, sectors, status, number, data);
        }
    }

    /// A message that is no guest's write.
    static QueuedMessage of(Message message) {
        return new QueuedMessage(message, List.of(), Payload.NOTHING);
    }

    /// What it takes of the queue.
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
