package dev.lockstep.block;

import dev.lockstep.block.posix.Libc;
import java.io.Closeable;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import org.jspecify.annotations.Nullable;

/// A kernel pipe for zero-copy transfers between a file and a socket with `splice`. Not thread-safe.
///
/// The pipe holds references to the file's pages, so it reflects later writes until the peer has received them. Use
/// it only for a read that is still in flight and may return concurrently written data, never for a device that
/// isolates its readers from writes.
public final class PagePipe implements Closeable {
    /// The largest transfer, in bytes. Finding and splicing that many pages takes about 30 us.
    public static final int SPLICE_BYTES_MAX = 256 << 10;

    /// A slot for each page, one for the preceding header and one for an unaligned start, rounded up to a power of
    /// two.
    private static final int CAPACITY_BYTES = 2 * SPLICE_BYTES_MAX;

    private static final int O_NONBLOCK = 04000;
    private static final int O_CLOEXEC = 02000000;
    private static final int F_SETPIPE_SZ = 1031;
    private static final int SPLICE_F_MOVE = 1;
    private static final int SPLICE_F_NONBLOCK = 2;
    private static final int EAGAIN = 11;

    private static final Libc.Function READ = Libc.function("read");
    private static final Libc.Function WRITE = Libc.function("write");
    private static final Libc.Function SPLICE = Libc.function("splice");

    // The layout of the native memory: errno, then the file offset.
    private static final int OFFSET = Long.BYTES;
    private static final int BYTES = 2 * Long.BYTES;

    private final MemorySegment errno = Arena.ofAuto().allocate(BYTES, Long.BYTES);
    private final ByteBuffer memory = errno.asByteBuffer().order(ByteOrder.nativeOrder());
    private final int in;
    private final int out;
    private int held;

    private PagePipe(int out, int in) {
        this.out = out;
        this.in = in;
    }

    /// Creates an empty pipe, or returns null if the user's limit for pipes is reached.
    public static @Nullable PagePipe open() {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment ends = arena.allocate(2L * Integer.BYTES, Long.BYTES);
            if (Libc.call("pipe2", ends.address(), O_NONBLOCK | O_CLOEXEC) < 0) {
                return null;
            }
            ByteBuffer fds = ends.asByteBuffer().order(ByteOrder.nativeOrder());
            PagePipe pipe = new PagePipe(fds.getInt(0), fds.getInt(Integer.BYTES));
            if (Libc.call("fcntl", pipe.in, F_SETPIPE_SZ, CAPACITY_BYTES) < CAPACITY_BYTES) {
                pipe.close();
                return null;
            }
            return pipe;
        }
    }

    /// Returns the number of bytes in the pipe.
    public int held() {
        return held;
    }

    /// Copies as much of a direct buffer into the pipe as fits.
    ///
    /// @return the number of bytes copied; the buffer's position is unchanged
    public int put(ByteBuffer direct) {
        return gained(WRITE.call(errno, in, address(direct), direct.remaining(), 0, 0, 0));
    }

    /// Fills a direct buffer from the pipe, which must hold enough bytes. The buffer's position is unchanged.
    public void take(ByteBuffer direct) {
        long address = address(direct);
        for (int left = direct.remaining(); left > 0; ) {
            int done = (int) READ.call(errno, out, address, left, 0, 0, 0);
            if (done <= 0) {
                throw new IllegalStateException("short read from a pipe");
            }
            address += done;
            left -= done;
            held -= done;
        }
    }

    /// Splices `[offset, offset + length)` of a file into the pipe. Blocks if the pages are not cached.
    ///
    /// @param length at most [#SPLICE_BYTES_MAX]
    /// @return false if the transfer was short; the pipe is then unusable
    public boolean spliceFrom(int fd, long offset, int length) {
        memory.putLong(OFFSET, offset);
        long from = errno.address() + OFFSET;
        return gained(SPLICE.call(errno, fd, from, in, 0, length, SPLICE_F_NONBLOCK)) == length;
    }

    /// Splices up to `length` available bytes from a socket. An error or end of stream is left to the socket's next
    /// reader.
    public void receive(int socket, int length) {
        int _ = gained(SPLICE.call(errno, socket, 0, in, 0, length, SPLICE_F_NONBLOCK));
    }

    /// Splices up to `length` bytes from the pipe into a file.
    ///
    /// @return the number of bytes written and removed from the pipe; 0 on failure
    public int store(int fd, long offset, int length) {
        memory.putLong(OFFSET, offset);
        int done = (int) SPLICE.call(errno, out, 0, fd, errno.address() + OFFSET, length, 0);
        held -= Math.max(0, done);
        return Math.max(0, done);
    }

    /// Splices as much into a socket as it accepts without blocking.
    ///
    /// @return the number of bytes sent, or a negated errno
    public int sendTo(int socket) {
        int flags = SPLICE_F_MOVE | SPLICE_F_NONBLOCK;
        int done = (int) SPLICE.call(errno, out, 0, socket, 0, held, flags);
        if (done < 0) {
            int error = memory.getInt(0);
            return error == EAGAIN ? 0 : -error;
        }
        held -= done;
        return done;
    }

    private int gained(long result) {
        int bytes = (int) Math.max(0, result);
        held += bytes;
        return bytes;
    }

    private static long address(ByteBuffer direct) {
        return MemorySegment.ofBuffer(direct).address();
    }

    /// Closes the pipe and drops its contents.
    @Override
    public void close() {
        int _ = Libc.call("close", in);
        int _ = Libc.call("close", out);
    }
}
