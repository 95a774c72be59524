package dev.lockstep.repagent;

import java.io.Closeable;
import java.io.EOFException;
import java.io.IOException;
import java.nio.BufferUnderflowException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.channels.ByteChannel;
import java.util.concurrent.locks.ReentrantLock;

/// Messages over a blocking channel, plain or TLS. One thread reads; any number write, one message
/// at a time. Closing it, from any thread, ends both. It holds at most one message that it reads,
/// so hardly more than [Protocol#DATA_BYTES_MAX].
public final class MessageChannel implements Closeable {
    /// Small messages leave together, and arrive so.
    private static final int BUFFER_BYTES = 256 << 10;
    /// What is longer is sent from where it lies.
    private static final int COPIED_BYTES_MAX = 64 << 10;

    private final ByteChannel channel;

    /// Guards: outgoing, and writing to the channel.
    private final ReentrantLock writing = new ReentrantLock();

    /// What was not sent yet, between 0 and its position.
    private final ByteBuffer outgoing = ByteBuffer.allocateDirect(BUFFER_BYTES).order(ByteOrder.LITTLE_ENDIAN);

    /// What was received and not read yet, between its position and limit.
    private final ByteBuffer incoming = ByteBuffer.allocateDirect(BUFFER_BYTES).limit(0);

    private final ByteBuffer header = littleEndian(Protocol.HEADER_BYTES);

    /// Speaks over a connected channel, which belongs to it from now on.
    public MessageChannel(ByteChannel channel) {
        this.channel = channel;
    }

    /// Waits for the next message.
    ///
    /// @throws EOFException if the other side hung up
    /// @throws IOException if what came is no message, with one sentence that says why
    public Message read() throws IOException {
        fill(header.clear());
        header.flip();
        int magic = header.getInt();
        int number = header.getInt();
        int commandBytes = header.getInt();
        int dataBytes = header.getInt();
        if (magic != Protocol.MAGIC) {
            throw new IOException("the other side does not speak the protocol of agents and hubs; if it wants"
                    + " TLS, give both sides credentials");
        }
        if (commandBytes < 0
                || commandBytes > Protocol.COMMAND_BYTES_MAX
                || dataBytes < 0
                || dataBytes > Protocol.DATA_BYTES_MAX) {
            throw new IOException(
                    "message %d has an impossible length: %d and %d bytes".formatted(number, commandBytes, dataBytes));
        }
        ByteBuffer command = fill(littleEndian(commandBytes)).flip();
        ByteBuffer data = fill(littleEndian(dataBytes)).flip();
        try {
            return new Frame(number, command, data).message();
        } catch (BufferUnderflowException | IllegalArgumentException e) {
            String why = e.getMessage() == null ? "it is too short" : e.getMessage();
            throw new IOException("message %d is wrong: %s".formatted(number, why), e);
        }
    }

    /// Sends a message, at the latest with the next [#flush].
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

    /// Appends a message, as it is sent, to a little-endian buffer that has room for it.
    public static void encode(Message message, ByteBuffer to) {
        Frame frame = Frame.of(message);
        frame.putHead(to).put(frame.data());
    }

    /// Sends messages that were [#encode]d, at the latest with the next [#flush].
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

    /// Sends what was written until now.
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
        if (channel.read(target) < 0) {
            throw new EOFException("the other side hung up");
        }
    }

    private static ByteBuffer littleEndian(int bytes) {
        return ByteBuffer.allocate(bytes).order(ByteOrder.LITTLE_ENDIAN);
    }
}
