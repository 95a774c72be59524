package dev.lockstep.repagent;

import java.io.ByteArrayOutputStream;
import java.nio.ByteBuffer;
import java.nio.channels.ByteChannel;

/// A channel that records what is written, and returns prepared input one byte at a time.
public final class Wire implements ByteChannel {
    private final ByteArrayOutputStream written = new ByteArrayOutputStream();
    private final ByteBuffer incoming;

    /// @param incoming what the peer sent before it closed the connection
    public Wire(byte... incoming) {
        this.incoming = ByteBuffer.wrap(incoming);
    }

    /// Returns a channel from which the written bytes can be read.
    public Wire readBack() {
        return new Wire(written.toByteArray());
    }

    byte[] written() {
        return written.toByteArray();
    }

    @Override
    public int read(ByteBuffer target) {
        if (!incoming.hasRemaining()) {
            return -1;
        }
        target.put(incoming.get());
        return 1;
    }

    @Override
    public int write(ByteBuffer source) {
        written.write(source.get());
        return 1;
    }

    @Override
    public boolean isOpen() {
        return true;
    }

    @Override
    public void close() {}
}
