package dev.lockstep.colo.secondary;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.overlay.ByteBudget;
import java.nio.ByteBuffer;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.concurrent.locks.ReentrantLock;

/// Slows the primary as the buffers fill. Above 80 % of the limit, writes are delayed so that the rest
/// lasts at least two seconds, which leaves time for a checkpoint.
///
/// Rewriting a saved range takes no space and is not delayed.
final class BackpressureFilter extends FilterDevice {
    private static final long HEADROOM_NANOS = TimeUnit.SECONDS.toNanos(2);

    private final ByteBudget budget;
    private final long thresholdBytes;

    /// Guards: seenBytes, resumeNanos.
    private final ReentrantLock lock = new ReentrantLock();

    private long seenBytes;

    /// When the delays for all space taken so far have elapsed.
    private long resumeNanos = System.nanoTime();

    /// @param budget the budget of the buffers that `child` saves to
    BackpressureFilter(BlockDevice child, ByteBudget budget) {
        super(child);
        this.budget = budget;
        this.thresholdBytes = budget.limit() / 5 * 4;
        this.seenBytes = Math.max(thresholdBytes, budget.used());
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        child.write(offset, source, flags);
        delay();
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        child.zero(offset, length, flags);
        delay();
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        child.discard(offset, length);
        delay();
    }

    /// Takes the blocking path near the limit, where the write may have to be delayed.
    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        return budget.used() <= thresholdBytes && child.writeNow(offset, source);
    }

    private void delay() {
        if (budget.used() <= thresholdBytes) {
            return;
        }
        long until = reserveDelay();
        for (long rest = until - System.nanoTime(); rest > 0; rest = until - System.nanoTime()) {
            LockSupport.parkNanos(rest);
        }
    }

    /// Returns the [System#nanoTime] until which to wait for the space taken since the last call.
    private long reserveDelay() {
        lock.lock();
        try {
            long taken = budget.used() - seenBytes;
            if (taken <= 0) {
                return System.nanoTime();
            }
            seenBytes += taken;
            double share = (double) taken / (budget.limit() - thresholdBytes);
            resumeNanos = Math.max(resumeNanos, System.nanoTime()) + (long) (share * HEADROOM_NANOS);
            return resumeNanos;
        } finally {
            lock.unlock();
        }
    }
}
