package dev.lockstep.export.fuse;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicLong;

/// Implements `O_TRUNC` for a disk that could not grow again. Thread-safe.
///
/// The disk keeps its size and its contents, as a block device does. The program takes the file for empty, however,
/// and skips the holes of its source. A range is therefore zeroed when that program extends the file beyond it.
final class LazyTruncation {
    /// Identifies no open file.
    static final long NO_HANDLE = 0;

    private final Gate disk;

    /// The open file that has last truncated the disk, until it is closed.
    private final AtomicLong owner = new AtomicLong(NO_HANDLE);

    /// The ID of the thread that has opened it; 0 if that is in another PID namespace.
    private volatile int opener;

    /// Guards changes of `length`, and delays writes while a range is being zeroed.
    private final Semaphore extending = new Semaphore(1);

    /// The length that a regular file would have, in bytes.
    private volatile long length;

    /// The length that the opener has last seen, in bytes, or -1.
    private volatile long shownLength;

    LazyTruncation(Gate disk) {
        this.disk = disk;
    }

    void begin(long handle, int thread) {
        extending.acquireUninterruptibly();
        length = 0;
        shownLength = -1;
        opener = thread;
        owner.set(handle);
        extending.release();
    }

    void end(long handle) {
        owner.compareAndSet(handle, NO_HANDLE);
    }

    /// Returns the size of the file as a thread sees it. The opener sees the length of a regular file, because `dd`
    /// extends the file over a last hole only if it is shorter.
    long sizeFor(int thread, long size) {
        if (owner.get() == NO_HANDLE || thread == 0 || thread != opener) {
            return size;
        }
        shownLength = length;
        return Math.min(length, size);
    }

    /// Whether a new size extends the file from the length that [#sizeFor] has just shown to its opener.
    boolean isExtension(long handle, long size) {
        return handle != NO_HANDLE && handle == owner.get() && shownLength == length && size > length;
    }

    /// Precedes a write without blocking, or returns false if [#extend] must be called.
    boolean extendNow(long offset, long bytes) {
        if (owner.get() == NO_HANDLE) {
            return true;
        }
        if (!extending.tryAcquire()) {
            return false;
        }
        boolean skipsNothing = offset <= length;
        length = skipsNothing ? Math.max(length, offset + bytes) : length;
        extending.release();
        return skipsNothing;
    }

    /// Precedes a write, and zeroes the range that it skips. What another open file skips or writes is kept.
    void extend(long handle, long offset, long bytes) throws BlockException {
        if (owner.get() == NO_HANDLE) {
            return;
        }
        extending.acquireUninterruptibly();
        try {
            long skipped = Math.min(offset, disk.size()) - length;
            if (skipped > 0 && handle != NO_HANDLE && handle == owner.get()) {
                disk.zero(length, skipped, WriteFlag.UNMAP);
            }
            length = Math.max(length, offset + bytes);
        } finally {
            extending.release();
        }
    }
}
