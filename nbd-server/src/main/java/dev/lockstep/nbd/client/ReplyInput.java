package dev.lockstep.nbd.client;

import java.io.EOFException;
import java.io.IOException;
import java.nio.ByteBuffer;

/// The buffered input from the server. Used by one thread at a time.
final class ReplyInput {
    /// Holds the replies to 62 reads of 4 KiB, so that one system call receives a full queue.
    private static final int BUFFER_BYTES = 256 << 10;

    /// The size until a read fills the buffer, so that an idle connection costs little.
    private static final int FIRST_BYTES = 8 << 10;

    /// From this size on, a payload is read directly into the caller's direct buffer.
    private static final int STRAIGHT_BYTES_MIN = 32 << 10;

    /// The read size for headers while payloads are long. Payload bytes that are received with a header have to be
    /// copied.
    private static final int HEADERS_BYTES = 4 << 10;

    private final Link link;

    /// Whether the last payload was read directly. The next one is assumed to be similar.
    private boolean straight;

    /// Always in read mode: the bytes between position and limit are unconsumed.
    private ByteBuffer buffer = ByteBuffer.allocateDirect(FIRST_BYTES).limit(0);

    ReplyInput(Link link) {
        this.link = link;
    }

    /// Whether everything that was received has been consumed.
    boolean isEmpty() {
        return !buffer.hasRemaining();
    }

    /// Whether the link has bytes to read.
    boolean hasArrived() {
        try {
            return link.hasInput();
        } catch (IOException _) {
            // The read reports the failure.
            return true;
        }
    }

    /// Returns the buffer with at least `bytes` in it, which the caller consumes with relative
    /// gets before it calls another method.
    ///
    /// @throws EOFException if the server closed the connection before
    ByteBuffer need(int bytes) throws IOException {
        while (buffer.remaining() < bytes) {
            fill();
        }
        return buffer;
    }

    /// Fills the target's remaining bytes.
    void readInto(ByteBuffer target) throws IOException {
        straight = target.isDirect() && target.remaining() >= STRAIGHT_BYTES_MIN;
        while (target.hasRemaining()) {
            if (buffer.hasRemaining()) {
                int count = Math.min(buffer.remaining(), target.remaining());
                target.put(target.position(), buffer, buffer.position(), count);
                target.position(target.position() + count);
                buffer.position(buffer.position() + count);
            } else if (straight) {
                read(target);
            } else {
                fill();
            }
        }
    }

    /// Discards bytes.
    void skip(long bytes) throws IOException {
        for (long left = bytes; left > 0; ) {
            need(1);
            int count = (int) Math.min(left, buffer.remaining());
            buffer.position(buffer.position() + count);
            left -= count;
        }
    }

    private void fill() throws IOException {
        if (buffer.limit() == FIRST_BYTES && buffer.capacity() == FIRST_BYTES) {
            buffer = ByteBuffer.allocateDirect(BUFFER_BYTES).put(buffer);
        } else {
            buffer.compact();
        }
        if (straight) {
            buffer.limit(Math.max(HEADERS_BYTES, buffer.position() + 1));
        }
        try {
            read(buffer);
        } finally {
            buffer.flip();
        }
    }

    private void read(ByteBuffer target) throws IOException {
        if (link.read(target) < 0) {
            throw new EOFException("the server closed the connection");
        }
    }
}
