package dev.lockstep.repagent;

import java.io.Closeable;
import java.io.EOFException;
import java.io.IOException;
import java.nio.BufferUnderflowException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.channels.ByteChannel;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;

/// Sends and receives messages over a blocking channel, with or without TLS. One thread reads, and any thread may
/// write. Closing it from any thread ends both. It buffers at most one incoming message, which is little more than
/// [Protocol#DATA_BYTES_MAX].
public final class MessageChannel implements Closeable {
    /// The size of the buffers that batch small messages.
    private static final int BUFFER_BYTES = 256 << 10;
    /// Longer data is written directly instead of being copied to the buffer.
    private static final int COPIED_BYTES_MAX = 64 << 10;

    private final ByteChannel channel;

    /// Guards `outgoing` and writes to the channel.
    private final ReentrantLock writing = new ReentrantLock();

    /// The unsent bytes, from 0 to the position.
    private final ByteBuffer outgoing = ByteBuffer.allocateDirect(BUFFER_BYTES).order(ByteOrder.LITTLE_ENDIAN);

    /// The received bytes that have not been consumed, from the position to the limit.
    private final ByteBuffer incoming = ByteBuffer.allocateDirect(BUFFER_BYTES).limit(0);

    private final ByteBuffer header = littleEndian(Protocol.HEADER_BYTES);
    private final AtomicLong receivedBytes = new AtomicLong();

    /// Takes ownership of a connected channel.
    public MessageChannel(ByteChannel channel) {
        this.channel = channel;
    }

    /// Waits for the next message.
    ///
    /// @throws EOFException if the peer has closed the connection
    /// @throws IOException if the message is invalid
    public Message read() throws IOException {
        fill(header.clear());
        header.flip();
        int magic = header.getInt();
        int number = header.getInt();
        int commandBytes = header.getInt();
        int dataBytes = header.getInt();
        if (magic != Protocol.MAGIC) {
            throw new IOException(
                    "the peer does not use the agent protocol. If one end uses TLS, configure it on both");
        }
        if (commandBytes < 0
                || commandBytes > Protocol.COMMAND_BYTES_MAX
                || dataBytes < 0
                || dataBytes > Protocol.DATA_BYTES_MAX) {
            throw new IOException("message %d has an invalid length: %d command bytes and %d data bytes"
                    .formatted(number, commandBytes, dataBytes));
        }
        ByteBuffer command = fill(littleEndian(commandBytes)).flip();
        ByteBuffer data = fill(littleEndian(dataBytes)).flip();
        try {
            return new Frame(number, command, data).message();
        } catch (BufferUnderflowException | IllegalArgumentException e) {
            String why = e.getMessage() == null ? "it is too short" : e.getMessage();
            throw new IOException("message %d is invalid: %s".formatted(number, why), e);
        }
    }

    /// Returns the amount received so far, including a part of the next message.
    public long receivedBytes() {
        return receivedBytes.get();
    }

    /// Sends a message, no later than the next [#flush].
    public void write(Message message) throws IOException {
        Frame frame = Frame.of(message);
        writing.lock();
        try {
            if (outgoing.remaining() < Protocol.HEADER_BYTES + frame.command().remaining()) {
                drain();
            }
            frame.putHead(outgoing);
            writeEncoded(frame.data());
        } finally {
            writing.unlock();
        }
    }

    /// Appends an encoded message to a little-endian buffer that has enough space.
    public static void encode(Message message, ByteBuffer to) {
        Frame frame = Frame.of(message);
        frame.putHead(to).put(frame.data());
    }

    /// Sends the output of [#encode], no later than the next [#flush].
    public void writeEncoded(ByteBuffer bytes) throws IOException {
        writing.lock();
        try {
            if (bytes.remaining() > Math.min(outgoing.remaining(), COPIED_BYTES_MAX)) {
                drain();
                drain(bytes);
            } else {
                outgoing.put(bytes);
            }
        } finally {
            writing.unlock();
        }
    }

    /// Sends all buffered messages.
    public void flush() throws IOException {
        writing.lock();
        try {
            drain();
        } finally {
            writing.unlock();
        }
    }

    @Override
    public void close() throws IOException {
        channel.close();
    }

    private void drain() throws IOException {
        drain(outgoing.flip());
        outgoing.clear();
    }

    private void drain(ByteBuffer source) throws IOException {
        while (source.hasRemaining()) {
            channel.write(source);
        }
    }

    private ByteBuffer fill(ByteBuffer target) throws IOException {
        while (target.hasRemaining()) {
            if (incoming.hasRemaining()) {
                int count = Math.min(incoming.remaining(), target.remaining());
                target.put(incoming.slice(incoming.position(), count));
                incoming.position(incoming.position() + count);
            } else if (target.remaining() >= BUFFER_BYTES) {
                receive(target);
            } else {
                incoming.clear();
                try {
                    receive(incoming);
                } finally {
                    incoming.flip();
                }
            }
        }
        return target;
    }

    private void receive(ByteBuffer target) throws IOException {
        int count = channel.read(target);
        if (count < 0) {
            throw new EOFException("the peer closed the connection");
        }
        receivedBytes.addAndGet(count);
    }

    private static ByteBuffer littleEndian(int bytes) {
        return ByteBuffer.allocate(bytes).order(ByteOrder.LITTLE_ENDIAN);
    }
}
