package dev.lockstep.export.fuse;

import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.posix.Libc;
import dev.lockstep.export.LoopCalls;
import dev.lockstep.export.RequestFailures;
import dev.lockstep.export.fuse.ExportedFile.Access;
import dev.lockstep.unix.Descriptor;
import java.io.IOException;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// Decodes the kernel's requests for a file system that is one file, and sends the replies. The layouts are those of
/// `<linux/fuse.h>`. One thread at a time calls [#serveNext].
final class FuseRequests {
    private static final int FORGET = 2;
    private static final int GETATTR = 3;
    private static final int SETATTR = 4;
    private static final int OPEN = 14;
    private static final int READ = 15;
    private static final int WRITE = 16;
    private static final int STATFS = 17;
    private static final int RELEASE = 18;
    private static final int FSYNC = 20;
    private static final int FLUSH = 25;
    private static final int INIT = 26;
    private static final int INTERRUPT = 36;
    private static final int BATCH_FORGET = 42;
    private static final int FALLOCATE = 43;
    private static final int LSEEK = 46;

    private static final int MAJOR = 7;
    private static final int MINOR = 39;

    /// `ASYNC_READ`, `ATOMIC_O_TRUNC`, `BIG_WRITES`, `ASYNC_DIO`, `MAX_PAGES` and `INIT_EXT`.
    private static final int INIT_FLAGS = 1 | 1 << 3 | 1 << 5 | 1 << 15 | 1 << 22 | 1 << 30;

    /// `DIRECT_IO_ALLOW_MMAP`.
    private static final int INIT_FLAGS_2 = 1 << 4;

    private static final short BACKGROUND_MAX = 128;

    private static final int FOPEN_DIRECT_IO = 1;
    private static final int FOPEN_NOFLUSH = 1 << 5;
    private static final int FOPEN_PARALLEL_DIRECT_WRITES = 1 << 6;

    /// Only the reads that bypass the page cache have this flag.
    private static final int READ_LOCKOWNER = 2;

    private static final int FATTR_MODE = 1;
    private static final int FATTR_UID = 2;
    private static final int FATTR_GID = 4;
    private static final int FATTR_SIZE = 8;
    private static final int FATTR_FH = 64;

    private static final int O_ACCMODE = 3;
    private static final int O_TRUNC = 01000;
    private static final int O_DSYNC = 010000;
    private static final int S_IFREG = 0100000;
    private static final int SEEK_DATA = 3;
    private static final int STAT_BLOCK_BYTES = 512;

    private static final int HEADER_BYTES = 40;
    private static final int REPLY_HEADER_BYTES = 16;

    /// The size of the arguments that precede the data of a write.
    private static final int WRITE_ARGUMENT_BYTES = 40;

    /// The size of the longest reply without data.
    private static final int REPLY_BYTES_MAX = 128;

    /// A request that may block.
    @FunctionalInterface
    private interface Work {
        /// Returns the body of the reply, between its position and its limit.
        ByteBuffer run(ByteBuffer buffer) throws IOException;
    }

    final PageCache cache;

    private final Descriptor connection;
    private final ExportedFile file;
    private final BlockingRequests blocking;
    private final LoopCalls calls;
    private final int requestBytesMax;
    private final AtomicInteger openFiles = new AtomicInteger();
    private ByteBuffer request;
    private ByteBuffer arguments;

    /// The page-aligned part of `request`: the data of a write, or the reply of any other request.
    private ByteBuffer data;

    FuseRequests(
            Descriptor connection, ExportedFile file, BlockingRequests blocking, LoopCalls calls, int requestBytesMax) {
        this.connection = connection;
        this.file = file;
        this.blocking = blocking;
        this.calls = calls;
        this.requestBytesMax = requestBytesMax;
        cache = new PageCache(connection, file);
        allocateBuffers();
    }

    private void allocateBuffers() {
        ByteBuffer memory = CopyBuffers.allocate(2 * Libc.PAGE_BYTES + requestBytesMax);
        int start = Libc.PAGE_BYTES - WRITE_ARGUMENT_BYTES - HEADER_BYTES;
        request = tail(memory, start);
        arguments = tail(memory, start + HEADER_BYTES);
        data = tail(memory, Libc.PAGE_BYTES);
    }

    private static ByteBuffer tail(ByteBuffer buffer, int start) {
        return buffer.slice(start, buffer.capacity() - start).order(ByteOrder.nativeOrder());
    }

    boolean hasOpenFiles() {
        return openFiles.get() > 0;
    }

    /// Reads a request if there is one, and answers or starts it.
    ///
    /// @return the result of the read: a size, or a negated error number
    long serveNext() {
        BooleanSupplier lateCall = calls.takeOver();
        long result = lateCall == null ? connection.read(MemorySegment.ofBuffer(request)) : moveRequest();
        if (result > 0) {
            long id = request.getLong(8);
            try {
                dispatch(request.getInt(4), id, lateCall);
            } catch (FuseError | RuntimeException e) {
                fail(id, e);
            }
        }
        return result;
    }

    /// Leaves the buffers to a call that hangs, copies its request to new ones, and returns the request's size.
    private int moveRequest() {
        ByteBuffer old = request;
        allocateBuffers();
        return request.put(0, old, 0, old.getInt(0)).getInt(0);
    }

    /// @param lateCall the request's call of the fast path, if that hangs
    private void dispatch(int opcode, long id, @Nullable BooleanSupplier lateCall) throws FuseError {
        switch (opcode) {
            case READ -> {
                if ((arguments.getInt(20) & READ_LOCKOWNER) == 0) {
                    cache.setUsed(true);
                }
                read(id, arguments.getLong(8), arguments.getInt(16), lateCall == null);
            }
            case WRITE -> write(id, arguments.getLong(8), arguments.getInt(16), arguments.getInt(32), lateCall);
            case INIT -> reply(id, negotiate(arguments.getInt(8), arguments.getInt(12)));
            case GETATTR -> reply(id, attributes(data, file.truncation.sizeFor(request.getInt(32), file.size())));
            case STATFS -> reply(id, fileSystem());
            case SETATTR -> setAttributes(id, arguments.getInt(0));
            case OPEN -> open(id, arguments.getInt(0), request.getInt(32));
            case RELEASE -> {
                // The kernel empties the cache at the next open.
                if (openFiles.decrementAndGet() == 0) {
                    cache.setUsed(false);
                }
                file.truncation.end(arguments.getLong(0));
                reply(id, body(data, 0));
            }
            case FSYNC, FLUSH ->
                start(id, buffer -> {
                    file.flush();
                    return body(buffer, 0);
                });
            case FALLOCATE -> allocate(id, arguments.getLong(8), arguments.getLong(16), arguments.getInt(24));
            case LSEEK -> seek(id, arguments.getLong(8), arguments.getInt(16) == SEEK_DATA);
            case FORGET, BATCH_FORGET, INTERRUPT -> {}
            default -> throw new FuseError(FuseError.ENOSYS);
        }
    }

    private ByteBuffer negotiate(int readAhead, int offered) {
        return body(data, 64)
                .putInt(0, MAJOR)
                .putInt(4, MINOR)
                .putInt(8, readAhead)
                .putInt(12, offered & INIT_FLAGS)
                .putShort(16, BACKGROUND_MAX)
                .putShort(18, BACKGROUND_MAX) // congestion_threshold
                .putInt(20, requestBytesMax) // max_write
                .putShort(28, (short) (requestBytesMax / Libc.PAGE_BYTES)) // max_pages
                .putInt(32, INIT_FLAGS_2);
    }

    /// Returns attributes that the kernel does not cache. The times are the present, because the disk may have other
    /// writers.
    private ByteBuffer attributes(ByteBuffer buffer, long size) {
        Access access = file.access();
        long now = Instant.now().getEpochSecond();
        return body(buffer, 104)
                .putLong(16, 1) // ino
                .putLong(24, size)
                .putLong(32, Math.ceilDiv(file.allocatedBytes(), STAT_BLOCK_BYTES))
                .putLong(40, now)
                .putLong(48, now)
                .putLong(56, now)
                .putInt(76, S_IFREG | access.mode())
                .putInt(80, 1) // nlink
                .putInt(84, access.user())
                .putInt(88, access.group())
                .putInt(96, file.preferredBlockBytes());
    }

    /// A loop device takes its discard granularity from the block size.
    private ByteBuffer fileSystem() {
        return body(data, 80)
                .putLong(0, Math.ceilDiv(file.size(), Libc.PAGE_BYTES)) // blocks
                .putInt(40, Libc.PAGE_BYTES) // bsize
                .putInt(44, 255) // namelen
                .putInt(48, Libc.PAGE_BYTES); // frsize
    }

    private void setAttributes(long id, int changed) throws FuseError {
        Access old = file.access();
        file.setAccess(new Access(
                (changed & FATTR_MODE) != 0 ? arguments.getInt(68) : old.mode(),
                (changed & FATTR_UID) != 0 ? arguments.getInt(76) : old.user(),
                (changed & FATTR_GID) != 0 ? arguments.getInt(80) : old.group()));
        long handle = (changed & FATTR_FH) != 0 ? arguments.getLong(8) : LazyTruncation.NO_HANDLE;
        long size = arguments.getLong(16);
        start(id, buffer -> {
            if ((changed & FATTR_SIZE) != 0) {
                // A program that extends the file over a last hole does not mean to shrink the disk.
                if (size >= file.size() || !file.truncation.isExtension(handle, size)) {
                    file.truncate(size);
                }
                file.truncation.extend(handle, size, 0);
            }
            return attributes(buffer, file.size());
        });
    }

    /// The ID of the request, which is never 0, becomes the handle of the open file.
    private void open(long id, int flags, int thread) throws FuseError {
        // A node on this mount would wait for the threads and the drains that wait for it.
        if (Files.exists(Path.of("/proc/self/task/" + thread))) {
            throw new FuseError(FuseError.EDEADLK);
        }
        boolean writes = (flags & O_ACCMODE) != 0;
        if (writes) {
            file.checkWritable();
        }
        start(id, buffer -> {
            if ((flags & O_TRUNC) != 0 && file.isGrowable()) {
                file.truncate(0);
            } else if ((flags & O_TRUNC) != 0 && writes) {
                file.truncation.begin(id, thread);
            }
            openFiles.incrementAndGet();
            return body(buffer, 16)
                    .putLong(0, id)
                    .putInt(8, FOPEN_DIRECT_IO | FOPEN_PARALLEL_DIRECT_WRITES | (writes ? 0 : FOPEN_NOFLUSH));
        });
    }

    private void read(long id, long offset, int wanted, boolean isNew) {
        int length = file.clip(offset, wanted);
        if (length == 0 || (isNew && file.readNow(calls, offset, data.clear().limit(length)))) {
            reply(id, data.rewind().limit(length));
            return;
        }
        start(id, length, _ -> {}, buffer -> {
            file.read(offset, buffer.limit(length));
            return buffer.flip();
        });
    }

    private void write(long id, long offset, int length, int openFlags, @Nullable BooleanSupplier lateCall) {
        // The kernel sends no FSYNC after a direct write.
        boolean durable = (openFlags & O_DSYNC) != 0;
        if (!durable
                && lateCall == null
                && file.writeNow(calls, offset, data.clear().limit(length))) {
            reply(id, body(data, 8).putInt(0, length));
            return;
        }
        long handle = arguments.getLong(0);
        start(id, length, it -> it.put(data.clear().limit(length)).flip(), buffer -> {
            file.truncation.extend(handle, offset, length);
            int written = file.write(offset, buffer, durable, lateCall);
            return body(buffer, 8).putInt(0, written);
        });
    }

    private void allocate(long id, long offset, long length, int mode) {
        long handle = arguments.getLong(0);
        start(id, buffer -> {
            file.allocate(handle, mode, offset, length);
            return body(buffer, 0);
        });
    }

    private void seek(long id, long offset, boolean wantsData) {
        start(id, buffer -> body(buffer, 8).putLong(0, file.seek(offset, wantsData)));
    }

    private void start(long id, Work work) {
        start(id, REPLY_BYTES_MAX, _ -> {}, work);
    }

    private void start(long id, int bytes, Consumer<ByteBuffer> prepare, Work work) {
        blocking.start(bytes, prepare, buffer -> {
            try {
                ByteBuffer body = work.run(buffer);
                return () -> reply(id, body);
            } catch (IOException | RuntimeException | Error e) {
                return () -> fail(id, e);
            }
        });
    }

    /// Returns the start of a buffer, filled with zeroes.
    private static ByteBuffer body(ByteBuffer buffer, int bytes) {
        ByteBuffer body = buffer.clear().slice(0, bytes).order(ByteOrder.nativeOrder());
        MemorySegment.ofBuffer(body).fill((byte) 0);
        return body;
    }

    private void reply(long id, ByteBuffer body) {
        send(id, 0, MemorySegment.ofBuffer(body));
    }

    private void fail(long id, Throwable failure) {
        if (!(failure instanceof IOException)) {
            RequestFailures.FAILURES.failed("a FUSE request failed", failure);
        }
        send(id, failure instanceof IOException known ? FuseError.numberOf(known) : FuseError.EIO, MemorySegment.NULL);
    }

    /// The kernel rejects a reply only if nothing waits for it any more.
    private void send(long id, int error, MemorySegment body) {
        long lengthAndError = (REPLY_HEADER_BYTES + body.byteSize()) | ((long) -error << Integer.SIZE);
        long _ = connection.write(new long[] {lengthAndError, id}, body);
    }
}
