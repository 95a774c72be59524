package dev.lockstep.qmp;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.OutputStream;
import java.nio.channels.Channels;
import org.junit.jupiter.api.Test;

class MessageWriterTest {
    private final MessageWriter writer = new MessageWriter(Channels.newChannel(OutputStream.nullOutputStream()));

    @Test
    void an_event_is_rejected_when_the_queue_is_full() {
        assertTrue(writer.offer(new byte[MessageWriter.QUEUED_BYTES_MAX]));
        assertFalse(writer.offer(new byte[1]));
    }

    /// The server logs a rejected event as the fault of a client that does not read.
    @Test
    void an_event_for_a_closed_connection_is_not_an_overflow() {
        writer.close();
        assertTrue(writer.offer(new byte[MessageWriter.QUEUED_BYTES_MAX]));
        assertTrue(writer.offer(new byte[1]));
    }
}
