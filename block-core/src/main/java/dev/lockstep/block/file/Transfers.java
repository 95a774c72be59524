package dev.lockstep.block.file;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.CopyBuffers;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;

/// Blocking reads and writes of a file, repeated until they are complete or fail. They run on the
/// threads of an [IoPool].
final class Transfers {
    /// Heap buffers are copied to native memory in steps of this size.
    private static final int BOUNCE_BYTES = 256 << 10;

    private final BlockDevice device;
    private final OpenFile file;
    private final TruncationGuard guard;

    /// @param device identifies the file in errors
    Transfers(BlockDevice device, OpenFile file, TruncationGuard guard) {
        this.device = device;
        this.file = file;
        this.guard = guard;
    }

    /// Fills the buffer from `offset` on.
    void read(long offset, ByteBuffer target) throws BlockException {
        if (target.isDirect()) {
            readFully(offset, address(target), target.remaining());
            target.position(target.limit());
            return;
        }
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment bounce = bounce(arena, target);
            while (target.hasRemaining()) {
                int step = (int) Math.min(bounce.byteSize(), target.remaining());
                readFully(offset, bounce.address(), step);
                target.put(bounce.asByteBuffer().limit(step));
                offset += step;
            }
        }
    }

    /// Fills the buffer with direct I/O, although the file is open without it.
    ///
    /// @return false if the file does not support that, or has been truncated. The buffer's position then stays
    boolean readUncached(long offset, ByteBuffer target) throws BlockException {
        int fd = Posix.open("/proc/self/fd/" + file.fd(), Posix.O_RDONLY | Posix.O_DIRECT | Posix.O_CLOEXEC, 0);
        if (fd < 0) {
            return false;
        }
        ByteBuffer pages = CopyBuffers.take();
        try {
            ByteBuffer rest = target.duplicate();
            // One long read keeps the drive's queue full, and needs no copy. The loop reads what it leaves.
            int whole = rest.remaining() & -FileSpace.PAGE_BYTES;
            if (whole > 0 && rest.isDirect() && (offset | address(rest)) % FileSpace.PAGE_BYTES == 0) {
                long got = Posix.pread(fd, address(rest), whole, offset);
                if (isFailure(got)) {
                    throw Errno.failure(device, "read", offset, whole, got);
                }
                rest.position(rest.position() + (int) Math.max(0, got));
            }
            for (long at = offset + rest.position() - target.position(); rest.hasRemaining(); ) {
                int skip = (int) (at % FileSpace.PAGE_BYTES);
                int count = Math.min(rest.remaining(), CopyBuffers.BYTES - skip);
                int aligned = Math.ceilDiv(skip + count, FileSpace.PAGE_BYTES) * FileSpace.PAGE_BYTES;
                long got = Posix.pread(fd, address(pages), aligned, at - skip);
                if (Errno.EINTR.is(got)) {
                    continue;
                }
                if (isFailure(got)) {
                    throw Errno.failure(device, "read", at, count, got);
                }
                if (got < 0 || at - skip + got < Math.min(at + count, file.length())) {
                    return false;
                }
                Posix.fillWithZeroes(address(pages) + got, aligned - got);
                rest.put(pages.slice(skip, count));
                at += count;
            }
            target.position(target.limit());
            return true;
        } finally {
            CopyBuffers.giveBack(pages);
            Posix.close(fd);
        }
    }

    /// Whether a direct read has failed, and was neither interrupted nor rejected for its alignment.
    private static boolean isFailure(long result) {
        return result < 0 && !Errno.EINTR.is(result) && !Errno.EINVAL.is(result);
    }

    /// Writes all of the buffer at `offset`.
    void write(long offset, ByteBuffer source) throws BlockException {
        if (source.isDirect()) {
            writeFully(offset, address(source), source.remaining());
            source.position(source.limit());
            return;
        }
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment bounce = bounce(arena, source);
            while (source.hasRemaining()) {
                int step = (int) Math.min(bounce.byteSize(), source.remaining());
                bounce.asByteBuffer().put(source.slice(source.position(), step));
                source.position(source.position() + step);
                writeFully(offset, bounce.address(), step);
                offset += step;
            }
        }
    }

    private MemorySegment bounce(Arena arena, ByteBuffer buffer) {
        return arena.allocate(
                Math.min(BOUNCE_BYTES, buffer.remaining()), Math.max(FileSpace.PAGE_BYTES, file.alignment()));
    }

    private void readFully(long offset, long address, long count) throws BlockException {
        for (long done = 0; done < count; ) {
            long got = Posix.pread(file.fd(), address + done, count - done, offset + done);
            if (got < 0 && !Errno.EINTR.is(got)) {
                throw Errno.failure(device, "read", offset, count, got);
            }
            done += Math.max(got, 0);
            boolean ended = got == 0 || (got > 0 && got % file.alignment() != 0);
            if (ended && done < count) {
                if (offset + done < file.length()) {
                    guard.check();
                    throw BlockException.at(
                            Kind.IO, device, "read", offset, count, "another program has truncated the file");
                }
                Posix.fillWithZeroes(address + done, count - done);
                return;
            }
        }
    }

    /// Writes `count` bytes of native memory.
    void writeFully(long offset, long address, long count) throws BlockException {
        for (long done = 0; done < count; ) {
            long put = Posix.pwrite(file.fd(), address + done, count - done, offset + done);
            if (put == 0) {
                throw BlockException.at(Kind.IO, device, "write", offset, count, "the kernel wrote no bytes");
            }
            if (put < 0 && !Errno.EINTR.is(put)) {
                throw Errno.failure(device, "write", offset, count, put);
            }
            done += Math.max(put, 0);
        }
    }

    /// Returns the address of a direct buffer's position.
    static long address(ByteBuffer buffer) {
        return MemorySegment.ofBuffer(buffer).address();
    }
}
