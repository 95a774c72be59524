package dev.lockstep.block;

import java.nio.ByteBuffer;
import org.jspecify.annotations.Nullable;

/// Detects, fills and writes zeroes.
public final class Zeroes {
    private static final ByteBuffer BLOCK = ByteBuffer.allocateDirect(64 << 10).asReadOnlyBuffer();

    private static final int LARGE_BYTES = 1 << 20;

    /// The source of [#write], aligned for any disk. It is allocated on first use, because that takes milliseconds.
    private static volatile @Nullable ByteBuffer large;

    /// The destination of [#write].
    @FunctionalInterface
    public interface Writer {
        /// Writes a buffer of zeroes at `offset`.
        void write(long offset, ByteBuffer zeroes) throws BlockException;
    }

    private Zeroes() {}

    /// Writes zeroes to a range, at most 1 MiB at a time.
    public static void write(long offset, long length, Writer writer) throws BlockException {
        ByteBuffer zeroes = large();
        for (long done = 0; done < length; ) {
            int step = (int) Math.min(LARGE_BYTES, length - done);
            writer.write(offset + done, zeroes.slice(0, step));
            done += step;
        }
    }

    private static ByteBuffer large() {
        ByteBuffer zeroes = large;
        if (zeroes == null) {
            zeroes = ByteBuffer.allocateDirect(2 * LARGE_BYTES)
                    .alignedSlice(LARGE_BYTES)
                    .slice(0, LARGE_BYTES)
                    .asReadOnlyBuffer();
            large = zeroes;
        }
        return zeroes;
    }

    /// Returns whether all remaining bytes are zero.
    public static boolean fill(ByteBuffer buffer) {
        return firstOther(buffer) < 0;
    }

    /// Returns whether the `length` bytes at index `start` are zero. Does not allocate if the first eight are not.
    public static boolean fill(ByteBuffer buffer, int start, int length) {
        boolean shows = length >= Long.BYTES && buffer.getLong(start) != 0;
        return !shows && fill(buffer.slice(start, length));
    }

    /// Returns the index of the first non-zero byte relative to the position, or -1.
    public static int firstOther(ByteBuffer buffer) {
        for (int at = buffer.position(); at < buffer.limit(); at += BLOCK.capacity()) {
            int length = Math.min(BLOCK.capacity(), buffer.limit() - at);
            int found = buffer.slice(at, length).mismatch(BLOCK.slice(0, length));
            if (found >= 0) {
                return at + found - buffer.position();
            }
        }
        return -1;
    }

    /// Fills the rest of a buffer with zeroes, and advances its position to the limit.
    public static void put(ByteBuffer buffer) {
        while (buffer.hasRemaining()) {
            buffer.put(BLOCK.slice(0, Math.min(BLOCK.capacity(), buffer.remaining())));
        }
    }
}
