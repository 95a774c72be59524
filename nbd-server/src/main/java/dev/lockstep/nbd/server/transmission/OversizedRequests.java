package dev.lockstep.nbd.server.transmission;

import dev.lockstep.block.Budgets;
import java.util.LinkedHashSet;
import java.util.SequencedSet;
import java.util.concurrent.locks.ReentrantLock;

/// The memory for the requests that exceed their quota and cannot be executed in pieces. They are admitted in the order
/// of their arrival, and at least one at a time. Thread-safe.
final class OversizedRequests {
    static final OversizedRequests OF_PROCESS = new OversizedRequests(Budgets.OVERSIZED_REQUESTS);

    private final long limitBytes;

    /// Guards: all fields below.
    private final ReentrantLock lock = new ReentrantLock();

    private final SequencedSet<Runnable> waiters = new LinkedHashSet<>();
    private long bytes;

    OversizedRequests(long limitBytes) {
        this.limitBytes = limitBytes;
    }

    /// Reserves `cost` bytes, or queues the caller. It stays queued until it calls [#leave].
    ///
    /// @param retry identifies the caller, and runs when it should try again; it must not block
    boolean take(long cost, Runnable retry) {
        lock.lock();
        try {
            waiters.add(retry);
            boolean fits = waiters.getFirst().equals(retry) && (bytes == 0 || bytes + cost <= limitBytes);
            if (fits) {
                bytes += cost;
            }
            return fits;
        } finally {
            lock.unlock();
        }
    }

    void leave(Runnable retry) {
        lock.lock();
        try {
            waiters.remove(retry);
            release(0);
        } finally {
            lock.unlock();
        }
    }

    void release(long cost) {
        lock.lock();
        try {
            bytes -= cost;
            if (!waiters.isEmpty()) {
                waiters.getFirst().run();
            }
        } finally {
            lock.unlock();
        }
    }
}
