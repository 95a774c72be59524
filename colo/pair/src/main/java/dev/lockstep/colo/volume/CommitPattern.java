package dev.lockstep.colo.volume;

import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;

/// Recognises a connection that flushes after nearly every write. Thread-safe.
///
/// Such a write is sent with FUA, so that its flush needs no round trip. Only the first write after a flush is sent in
/// this way, so the end of the pattern costs one sync. Another connection that writes without flushing ends the pattern
/// too, because each flush must then be sent for its writes.
final class CommitPattern {
    /// The number of commits, each a single write and a flush, that establish the pattern.
    static final int COMMITS_MIN = 8;

    /// The commits that a second write before a flush cancels. A wasted sync can cost many round trips.
    private static final int PENALTY = 16;

    private static final long NO_ROUTE = -1;

    /// Counts the writes of all connections to the disk that were not the first after their connection's flush.
    private final AtomicLong furtherWrites;

    /// Guards: the fields that are not volatile.
    private final ReentrantLock lock = new ReentrantLock();

    private long furtherWritesAtFlush;
    private int commits;

    /// The route of the last successful flush. On a new primary, a flush may have to wait for the end of the failover.
    private volatile long flushedOn = NO_ROUTE;

    /// The writes since the last flush, counted up to two.
    private int writes;

    /// The route on which a write has been made durable since the last flush.
    private volatile long durableOn = NO_ROUTE;

    CommitPattern(AtomicLong furtherWrites) {
        this.furtherWrites = furtherWrites;
        furtherWritesAtFlush = furtherWrites.get();
    }

    /// Whether the next write should be durable.
    boolean expectsFlush() {
        lock.lock();
        try {
            return writes == 0 && commits >= COMMITS_MIN;
        } finally {
            lock.unlock();
        }
    }

    /// Counts a write, zero or discard that the client has sent without FUA, and returns whether it should be durable.
    boolean beginWrite() {
        lock.lock();
        try {
            boolean durable = expectsFlush();
            if (writes > 0) {
                furtherWrites.incrementAndGet();
            }
            writes = Math.min(2, writes + 1);
            return durable;
        } finally {
            lock.unlock();
        }
    }

    /// Records the success of a write that [#beginWrite] has chosen.
    void madeDurable(long route) {
        durableOn = route;
    }

    /// Counts a flush, and returns whether it follows a single write that is durable on the same route.
    boolean beginFlush(long route) {
        lock.lock();
        try {
            boolean isDurable = isDurable(route);
            long further = furtherWrites.get();
            if (further != furtherWritesAtFlush) {
                commits = Math.max(0, commits - PENALTY);
            } else if (writes == 1) {
                commits = Math.min(COMMITS_MIN + PENALTY, commits + 1);
            }
            furtherWritesAtFlush = further;
            writes = 0;
            durableOn = NO_ROUTE;
            return isDurable;
        } finally {
            lock.unlock();
        }
    }

    /// Counts a flush only if [#beginFlush] would return true, and returns whether it has.
    boolean tryFlush(long route) {
        lock.lock();
        try {
            return isDurable(route) && beginFlush(route);
        } finally {
            lock.unlock();
        }
    }

    private boolean isDurable(long route) {
        return writes == 1 && durableOn == route && flushedOn == route;
    }

    /// Records the success of a flush that was sent.
    void flushed(long route) {
        flushedOn = route;
    }

    /// Ends the pattern after a failed request, so that the next flushes reach the disks.
    void reset() {
        lock.lock();
        try {
            commits = 0;
            durableOn = NO_ROUTE;
        } finally {
            lock.unlock();
        }
    }
}
