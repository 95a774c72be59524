package dev.lockstep.block.clientlib;

import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.InlineWaits;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// Runs small requests at queue depth 1 directly on the event loop, for as long as [InlineWaits]
/// allows.
///
/// A request that takes longer is repeated on the blocking path. The library still owns the first
/// attempt's buffer, so that buffer is never the caller's. A write that timed out may still take
/// effect, so later requests for its range wait for it.
final class LoneRequests {
    private static final int BYTES_MAX = 64 << 10;

    private final LibraryDisk disk;
    private final InlineWaits waits;

    /// Guards `bytes`. Only acquired with `tryLock`.
    private final ReentrantLock lock = new ReentrantLock();

    private final ByteBuffer bytes = CopyBuffers.allocate(BYTES_MAX);
    private final long address = MemorySegment.ofBuffer(bytes).address();
    private volatile @Nullable Late late;

    /// The last request that timed out.
    private record Late(Answer answer, long offset, long end) {}

    LoneRequests(LibraryDisk disk, InlineWaits waits) {
        this.disk = disk;
        this.waits = waits;
    }

    /// Reads into the buffer or writes it.
    ///
    /// @return false if the caller must use the blocking path; the buffer is unchanged
    boolean transfer(boolean write, long offset, ByteBuffer buffer) {
        if (buffer.remaining() > BYTES_MAX || Thread.currentThread().isVirtual()) {
            return false;
        }
        if (waits.mayWait() && lock.tryLock()) {
            try {
                if (await(write, offset, buffer)) {
                    return true;
                }
            } finally {
                lock.unlock();
            }
        }
        waits.handsOver();
        return false;
    }

    private boolean await(boolean write, long offset, ByteBuffer buffer) {
        Late last = late;
        if (last != null && !last.answer.completesWithin(0)) {
            return false;
        }
        int length = buffer.remaining();
        if (write) {
            bytes.put(0, buffer, buffer.position(), length);
        }
        Answer answer = Answer.to(token ->
                write ? disk.write(token, offset, address, length) : disk.read(token, offset, address, length));
        if (!answer.completesWithin(InlineWaits.NANOS)) {
            late = new Late(answer, offset, write ? offset + length : offset);
            waits.late();
            return false;
        }
        waits.inTime();
        long count = answer.await();
        if (count != length && !(write && count == 0)) {
            return false;
        }
        if (!write) {
            buffer.put(buffer.position(), bytes, 0, length);
        }
        buffer.position(buffer.limit());
        return true;
    }

    /// Waits for a write that timed out, if it overlaps the range.
    void awaitLate(long offset, long length) {
        Late last = late;
        if (last != null && Math.max(offset, last.offset) < Math.min(offset + length, last.end)) {
            long _ = last.answer.await();
        }
    }

    /// Waits until the library no longer uses the buffer.
    void close() {
        Late last = late;
        if (last != null) {
            long _ = last.answer.await();
        }
    }
}
