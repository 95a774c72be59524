package dev.lockstep.block.copy;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.copy.ChunkIterator.Piece;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.ReadableByteChannel;
import java.nio.channels.WritableByteChannel;
import java.util.concurrent.atomic.AtomicLong;

/// Copies to or from a stream that cannot seek, such as a pipe. It is sequential, on one thread.
public final class StreamCopy {
    private final CopyOptions options;
    private final CopyControl control;
    private final ByteBuffer buffer;
    private final AtomicLong done = new AtomicLong();

    /// Prepares a copy that calls [CopyControl#await] before each chunk, and no other method of the control.
    public StreamCopy(CopyOptions options, CopyControl control) {
        this.options = options;
        this.control = control;
        this.buffer = CopyBuffers.allocate(options.requestBytes());
    }

    /// The number of bytes processed.
    public long doneBytes() {
        return done.get();
    }

    /// Copies a stream to its end.
    ///
    /// @return the number of bytes
    public long read(ReadableByteChannel stream, Sink target) throws IOException {
        SparseSink sparse = new SparseSink(target, options.allocate() ? 0 : options.sparseBytes());
        while (fill(stream)) {
            int length = buffer.limit();
            control.await(length);
            sparse.put(done.get(), buffer);
            done.addAndGet(length);
        }
        return done.get();
    }

    /// Copies the first `length` bytes of a device to a stream.
    public void write(Gate source, long length, WritableByteChannel stream) throws IOException {
        ChunkIterator walk = new ChunkIterator(source, length, options);
        for (Piece piece = walk.next(); piece != null; piece = walk.next()) {
            if (piece.zero()) {
                writeZeroes(piece.length(), stream);
            } else {
                read(source, piece);
                drain(stream);
            }
            done.addAndGet(piece.length());
        }
    }

    private void read(Gate source, Piece piece) throws BlockException {
        source.read(piece.offset(), buffer.clear().limit((int) piece.length()));
        buffer.flip();
    }

    private void writeZeroes(long length, WritableByteChannel stream) throws IOException {
        buffer.clear();
        while (buffer.hasRemaining()) {
            buffer.put((byte) 0);
        }
        for (long rest = length; rest > 0; rest -= buffer.limit()) {
            buffer.clear().limit((int) Math.min(buffer.capacity(), rest));
            drain(stream);
        }
    }

    private void drain(WritableByteChannel stream) throws IOException {
        control.await(buffer.remaining());
        while (buffer.hasRemaining()) {
            stream.write(buffer);
        }
    }

    /// Fills the buffer, except at the end of the stream. A pipe may return less in one read.
    private boolean fill(ReadableByteChannel stream) throws IOException {
        buffer.clear();
        while (buffer.hasRemaining() && stream.read(buffer) >= 0) {
            // The loop's condition does the work.
        }
        return buffer.flip().hasRemaining();
    }
}
