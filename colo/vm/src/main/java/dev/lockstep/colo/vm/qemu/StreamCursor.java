package dev.lockstep.colo.vm.qemu;

import java.io.EOFException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.ReadableByteChannel;
import java.nio.channels.WritableByteChannel;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BooleanSupplier;

/// Reads a stream field by field, and copies what it has read to another stream.
///
/// Consumed bytes are passed on when the cursor has to wait for input, and by [#flush]. A byte that has
/// not been consumed is never passed on. Not thread-safe, except where a method says so.
public final class StreamCursor {
    private static final int BUFFER_BYTES = 256 << 10;

    private final ReadableByteChannel source;
    private final WritableByteChannel sink;

    /// Holds consumed bytes from [#passed] to its position, and unread ones up to its limit.
    private final ByteBuffer buffer = ByteBuffer.allocateDirect(BUFFER_BYTES).limit(0);

    private int passed;
    private final AtomicLong writtenBytes = new AtomicLong();
    private volatile boolean writing;

    public StreamCursor(ReadableByteChannel source, WritableByteChannel sink) {
        this.source = source;
        this.sink = sink;
    }

    /// Waits until this many bytes are unread, and returns how many are.
    public int await(int bytes) throws IOException {
        while (buffer.remaining() < bytes) {
            flush();
            buffer.compact();
            int count = source.read(buffer);
            buffer.flip();
            passed = 0;
            if (count < 0) {
                throw new EOFException("the migration stream has ended");
            }
        }
        return buffer.remaining();
    }

    /// Consumes an unsigned big-endian number of up to 8 bytes.
    long number(int bytes) throws IOException {
        int _ = await(bytes);
        long value = 0;
        for (int i = 0; i < bytes; i++) {
            value = value << Byte.SIZE | Byte.toUnsignedInt(buffer.get());
        }
        return value;
    }

    /// Consumes bytes without looking at them.
    public void skip(long bytes) throws IOException {
        for (long left = bytes; left > 0; ) {
            int step = (int) Math.min(left, await(1));
            buffer.position(buffer.position() + step);
            left -= step;
        }
    }

    /// Consumes bytes until some arrive after a condition has come to hold. Those stay unread.
    public void skipUntil(BooleanSupplier condition) throws IOException {
        for (int bytes = await(1); !condition.getAsBoolean(); bytes = await(1)) {
            skip(bytes);
        }
    }

    /// Consumes bytes that are not passed on. The result is valid until the next call of a method.
    ByteBuffer remove(int bytes) throws IOException {
        int _ = await(bytes);
        flush();
        ByteBuffer removed = buffer.slice(passed, bytes);
        passed += bytes;
        buffer.position(passed);
        return removed;
    }

    /// Passes on all consumed bytes, and then bytes that the source did not have.
    public void insert(ByteBuffer bytes) throws IOException {
        if (bytes.hasRemaining()) {
            flush();
            pass(bytes);
        }
    }

    /// Passes on all consumed bytes.
    public void flush() throws IOException {
        pass(buffer.slice(passed, buffer.position() - passed));
        passed = buffer.position();
    }

    private void pass(ByteBuffer bytes) throws IOException {
        int count = bytes.remaining();
        writing = true;
        write(sink, bytes);
        writing = false;
        writtenBytes.addAndGet(count);
    }

    /// Returns the number of bytes that have been passed on. Any thread.
    public long writtenBytes() {
        return writtenBytes.get();
    }

    /// Whether the cursor waits for its sink. Any thread.
    public boolean isWriting() {
        return writing;
    }

    /// Writes all remaining bytes of a buffer.
    public static void write(WritableByteChannel channel, ByteBuffer bytes) throws IOException {
        while (bytes.hasRemaining()) {
            channel.write(bytes);
        }
    }
}
