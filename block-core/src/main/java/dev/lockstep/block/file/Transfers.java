package dev.lockstep.block.file;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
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
