package dev.lockstep.block;

import java.util.concurrent.Semaphore;

/// Limits the bytes that concurrent requests hold. They are admitted in the order of their arrival. Thread-safe.
public final class ByteBudget {
    /// Bytes that are held until it is closed.
    public interface Reservation extends AutoCloseable {
        @Override
        void close();
    }

    private final int limitBytes;
    private final Semaphore freeBytes;

    /// Creates a budget with all its bytes free.
    public ByteBudget(int limitBytes) {
        this.limitBytes = limitBytes;
        freeBytes = new Semaphore(limitBytes, true);
    }

    /// Waits until some bytes are free. A request for more than the limit takes the whole budget.
    public Reservation reserve(long bytes) {
        int permits = (int) Math.min(bytes, limitBytes);
        freeBytes.acquireUninterruptibly(permits);
        return () -> freeBytes.release(permits);
    }
}
