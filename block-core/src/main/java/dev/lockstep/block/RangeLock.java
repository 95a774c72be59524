package dev.lockstep.block;

import java.time.Duration;
import java.util.concurrent.locks.LockSupport;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// Shared and exclusive locks on byte ranges.
///
/// **Order.** Conflicting requests are granted in arrival order. A request waits for every earlier overlapping
/// request, granted or waiting, unless both are shared. Readers therefore never starve a writer, and disjoint
/// requests never wait for each other.
///
/// **Deadlock.** The lock is not reentrant: a thread must not request a range that overlaps one that it holds. A
/// thread that needs several ranges requests them in ascending order. With two locks, all threads take them in the
/// same order.
///
/// **Cost.** Holders and waiters share one list, whose length is the number of requests in flight; the servers
/// bound that number. Locking scans the list once, and so does releasing if there are waiters. An uncontended lock and
/// release allocate one object and take one short mutex twice.
public final class RangeLock {
    /// Guards the list from `oldest` to `newest`, and the links and counters of its holds.
    private final ReentrantLock mutex = new ReentrantLock();

    private final long roundMask;
    private @Nullable Hold oldest;
    private @Nullable Hold newest;

    /// The holds in the list that have not been granted.
    private int waiters;

    /// Creates a lock with byte granularity.
    public RangeLock() {
        this(1);
    }

    /// A lock whose ranges are widened to multiples of `granularity` bytes, a power of two.
    public RangeLock(int granularity) {
        if (Integer.bitCount(granularity) != 1) {
            throw new IllegalArgumentException("granularity %d".formatted(granularity));
        }
        this.roundMask = granularity - 1L;
    }

    /// Locks a range for reading; waits for overlapping exclusive holds.
    public Hold shared(long offset, long length) {
        return acquire(offset, length, false);
    }

    /// Locks a range for writing; waits for all overlapping holds.
    public Hold exclusive(long offset, long length) {
        return acquire(offset, length, true);
    }

    /// Locks like [#exclusive], or returns null after a time-out.
    public @Nullable Hold exclusiveWithin(long offset, long length, Duration timeout) {
        Hold hold = enqueue(offset, length, true);
        long end = System.nanoTime() + timeout.toNanos();
        while (hold.waiter != null) {
            if (System.nanoTime() - end >= 0) {
                hold.close();
                return null;
            }
            LockSupport.parkNanos(this, end - System.nanoTime());
        }
        return hold;
    }

    /// Locks like [#shared], or returns null if that might block.
    public @Nullable Hold tryShared(long offset, long length) {
        return tryAcquire(offset, length, false);
    }

    /// Locks like [#exclusive], or returns null if that might block.
    public @Nullable Hold tryExclusive(long offset, long length) {
        return tryAcquire(offset, length, true);
    }

    /// Returns the number of holders and waiters.
    int entries() {
        mutex.lock();
        try {
            int count = 0;
            for (Hold hold = oldest; hold != null; hold = hold.newer) {
                count++;
            }
            return count;
        } finally {
            mutex.unlock();
        }
    }

    private Hold acquire(long offset, long length, boolean exclusive) {
        Hold hold = enqueue(offset, length, exclusive);
        hold.awaitGrant();
        return hold;
    }

    private Hold enqueue(long offset, long length, boolean exclusive) {
        Hold hold = new Hold(offset, length, exclusive);
        mutex.lock();
        try {
            hold.blockers = conflicts(hold);
            append(hold);
            if (hold.blockers == 0) {
                return hold;
            }
            hold.waiter = Thread.currentThread();
            waiters++;
        } finally {
            mutex.unlock();
        }
        return hold;
    }

    private @Nullable Hold tryAcquire(long offset, long length, boolean exclusive) {
        Hold hold = new Hold(offset, length, exclusive);
        if (!mutex.tryLock()) {
            return null;
        }
        try {
            if (conflicts(hold) > 0) {
                return null;
            }
            append(hold);
            return hold;
        } finally {
            mutex.unlock();
        }
    }

    private int conflicts(Hold wanted) {
        int count = 0;
        for (Hold hold = oldest; hold != null; hold = hold.newer) {
            if (hold.conflictsWith(wanted)) {
                count++;
            }
        }
        return count;
    }

    private void append(Hold hold) {
        hold.older = newest;
        if (newest == null) {
            oldest = hold;
        } else {
            newest.newer = hold;
        }
        newest = hold;
    }

    private void release(Hold hold) {
        mutex.lock();
        try {
            if (hold.released) {
                return;
            }
            hold.released = true;
            waiters -= hold.blockers > 0 ? 1 : 0;
            for (Hold later = hold.newer; later != null && waiters > 0; later = later.newer) {
                if (hold.conflictsWith(later) && --later.blockers == 0) {
                    waiters--;
                    later.grant();
                }
            }
            unlink(hold);
        } finally {
            mutex.unlock();
        }
    }

    private void unlink(Hold hold) {
        Hold before = hold.older;
        Hold after = hold.newer;
        if (before == null) {
            oldest = after;
        } else {
            before.newer = after;
        }
        if (after == null) {
            newest = before;
        } else {
            after.older = before;
        }
    }

    /// A locked range. Closing releases it, from any thread; closing again does nothing.
    public final class Hold implements AutoCloseable {
        private final long start;
        private final long end;
        private final boolean exclusive;
        private @Nullable Hold older;
        private @Nullable Hold newer;
        private boolean released;

        /// How many earlier holds conflict with this one: it is granted at zero.
        private int blockers;

        /// The waiting thread; null once granted.
        private volatile @Nullable Thread waiter;

        private Hold(long offset, long length, boolean exclusive) {
            this.start = offset & ~roundMask;
            this.end = (offset + length + roundMask) & ~roundMask;
            this.exclusive = exclusive;
        }

        private boolean conflictsWith(Hold other) {
            return start < other.end && other.start < end && (exclusive || other.exclusive);
        }

        private void grant() {
            Thread thread = waiter;
            waiter = null;
            LockSupport.unpark(thread);
        }

        /// Waits uninterruptibly, so that no request is left half done. The interrupt status is preserved.
        private void awaitGrant() {
            boolean interrupted = false;
            while (waiter != null) {
                LockSupport.park(RangeLock.this);
                interrupted |= Thread.interrupted();
            }
            if (interrupted) {
                Thread.currentThread().interrupt();
            }
        }

        /// Starts a request, and keeps the range until that has been awaited or declined.
        ///
        /// @param start returns null to decline
        public @Nullable Pending keepFor(Supplier<@Nullable Pending> start) {
            Pending started = null;
            try {
                started = start.get();
                return started == null ? null : started.andFinally(this::close);
            } finally {
                if (started == null) {
                    close();
                }
            }
        }

        @Override
        public void close() {
            release(this);
        }
    }
}
