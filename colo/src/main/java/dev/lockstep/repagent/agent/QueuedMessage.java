package dev.lockstep.repagent.agent;

import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.Message.Point;
import org.jspecify.annotations.Nullable;

/// A message that waits to be sent.
///
/// @param write what a guest wrote, and may be dropped; null for everything else
record QueuedMessage(Message message, @Nullable Write write, Payload payload) {
    /// What a message without data counts for.
    private static final int OWN_BYTES = 256;

    /// Where a guest wrote.
    record Write(Volume volume, long offset, long length) {}

    /// A message that is no guest's write.
    static QueuedMessage of(Message message) {
        return new QueuedMessage(message, null, Payload.NOTHING);
    }

    /// A point that is no moment of the disks any more.
    static QueuedMessage inexact(Point point) {
        return of(new Point(
                point.sequence(),
                point.timeMillis(),
                false,
                point.quiesced(),
                point.staleBytes(),
                point.waitingBytes(),
                point.unreadableBytes(),
                point.name()));
    }

    /// What it takes of the queue.
    int bytes() {
        return OWN_BYTES + payload.bytes();
    }
}
