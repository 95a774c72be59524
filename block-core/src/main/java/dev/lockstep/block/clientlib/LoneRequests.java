package dev.lockstep.block.clientlib;

import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.InlineWaits;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// Requests for which an event loop awaits the library itself, as [InlineWaits] allows.
///
/// What takes longer than the wait is handed over and made again. The library still uses its memory,
/// which is therefore not the caller's; and a write may still arrive, so changes of its range wait
/// for it.
final class LoneRequests {
    private static final int BYTES_MAX = 64 << 10;

    private final LibraryDisk disk;
    private final InlineWaits waits;

    /// Guards: the bytes. Nobody waits for it.
    private final ReentrantLock lock = new ReentrantLock();

    private final ByteBuffer bytes = CopyBuffers.allocate(BYTES_MAX);
    private final long address = MemorySegment.ofBuffer(bytes).address();
    private volatile @Nullable Late late;

    /// The last request that was not answered in time.
    private record Late(Answer answer, long offset, long end) {}

    LoneRequests(LibraryDisk disk, InlineWaits waits) {
        this.disk = disk;
        this.waits = waits;
    }

    /// Fills the buffer, or writes it.
    ///
    /// @return false if the request is to be handed over; the buffer has not changed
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
        if (last != null && !last.answer.comesWithin(0)) {
            return false;
        }
        int length = buffer.remaining();
        if (write) {
            bytes.put(0, buffer, buffer.position(), length);
        }
        Answer answer = Answer.to(token ->
                write ? disk.write(token, offset, address, length) : disk.read(token, offset, address, length));
        if (!answer.comesWithin(InlineWaits.NANOS)) {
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

    /// Returns when no late write can change a range any more.
    void awaitLate(long offset, long length) {
        Late last = late;
        if (last != null && Math.max(offset, last.offset) < Math.min(offset + length, last.end)) {
            long _ = last.answer.await();
        }
    }

    /// Returns when the library uses nothing of this any more.
    void close() {
        Late last = late;
        if (last != null) {
            long _ = last.answer.await();
        }
    }
}
