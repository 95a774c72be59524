package dev.lockstep.block.filter.throttle;

import dev.lockstep.block.filter.throttle.Limits.Split;
import java.util.ArrayDeque;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;

/// I/O limits that several devices share.
public final class ThrottleGroup {
    /// Guards the limits, buckets and queues. `changed` is signalled when the limits, the drains or a queue's head
    /// change.
    private final ReentrantLock lock = new ReentrantLock();

    private final Condition changed = lock.newCondition();

    /// The members with a waiting request. The head is admitted next, which gives round-robin order.
    private final Queue<Member> reading = new ArrayDeque<>();

    private final Queue<Member> writing = new ArrayDeque<>();
    private volatile Limits limits;
    private Buckets requests;
    private Buckets bytes;

    private record Buckets(Bucket total, Bucket reads, Bucket writes) {
        static Buckets of(Split split, long now) {
            return new Buckets(
                    new Bucket(split.total(), now), new Bucket(split.reads(), now), new Bucket(split.writes(), now));
        }

        List<Bucket> of(boolean write) {
            return List.of(total, write ? writes : reads);
        }
    }

    /// Creates a group.
    public ThrottleGroup(Limits limits) {
        this.limits = limits;
        long now = System.nanoTime();
        requests = Buckets.of(limits.requests(), now);
        bytes = Buckets.of(limits.bytes(), now);
    }

    /// The current limits.
    public Limits limits() {
        return limits;
    }

    /// Replaces the limits, also for waiting requests, and empties the buckets.
    public void limit(Limits changedLimits) {
        lock.lock();
        try {
            limits = changedLimits;
            long now = System.nanoTime();
            requests = Buckets.of(changedLimits.requests(), now);
            bytes = Buckets.of(changedLimits.bytes(), now);
            changed.signalAll();
        } finally {
            lock.unlock();
        }
    }

    /// Whether requests of this direction are limited at all.
    boolean isLimited(boolean write) {
        Limits now = limits;
        return isLimited(now.requests(), write) || isLimited(now.bytes(), write);
    }

    private static boolean isLimited(Split split, boolean write) {
        return split.total().isLimited() || (write ? split.writes() : split.reads()).isLimited();
    }

    /// Adds a member for one device.
    public Member join() {
        return new Member();
    }

    /// One device of the group. Its requests of each direction are admitted in order.
    public final class Member {
        /// Each held by the member's first request of a direction.
        private final ReentrantLock firstRead = new ReentrantLock(true);

        private final ReentrantLock firstWrite = new ReentrantLock(true);

        /// The number of drained sections, during which requests are not delayed. Changed under the group's lock.
        private final AtomicInteger drains = new AtomicInteger();

        private Member() {}

        /// Adjusts the number of drained sections and wakes waiting requests.
        public void release(int more) {
            lock.lock();
            try {
                int _ = drains.addAndGet(more);
                changed.signalAll();
            } finally {
                lock.unlock();
            }
        }

        /// Whether requests of this direction can be delayed.
        public boolean hasLimit(boolean write) {
            return isLimited(write);
        }

        /// Whether a request would be admitted without waiting. The caller then runs it, and calls [#charge].
        public boolean admitsNow(boolean write) {
            if (!isLimited(write)) {
                return true;
            }
            lock.lock();
            try {
                return reading.isEmpty() && writing.isEmpty() && waitNanos(write) <= 0;
            } finally {
                lock.unlock();
            }
        }

        /// Charges a request that has not waited.
        public void charge(boolean write, long length) {
            if (isLimited(write)) {
                lock.lock();
                try {
                    add(write, length);
                } finally {
                    lock.unlock();
                }
            }
        }

        /// Waits until a request is admitted, and charges it.
        public void await(boolean write, long length) {
            if (!isLimited(write) || drains.get() > 0) {
                return;
            }
            ReentrantLock first = write ? firstWrite : firstRead;
            first.lock();
            try {
                admit(this, write, length);
            } finally {
                first.unlock();
            }
        }
    }

    /// An interrupt does not end the wait; the interrupt status is preserved.
    private void admit(Member member, boolean write, long length) {
        boolean interrupted = false;
        Queue<Member> queue = write ? writing : reading;
        lock.lock();
        try {
            queue.add(member);
            while (member.drains.get() == 0) {
                long wait = member.equals(queue.peek()) ? waitNanos(write) : Long.MAX_VALUE;
                if (wait <= 0) {
                    break;
                }
                try {
                    long _ = changed.awaitNanos(wait);
                } catch (InterruptedException _) {
                    interrupted = true;
                }
            }
            queue.remove(member);
            changed.signalAll();
            add(write, length);
        } finally {
            lock.unlock();
        }
        if (interrupted) {
            Thread.currentThread().interrupt();
        }
    }

    private void add(boolean write, long length) {
        double counted = limits.requestBytes() == 0 ? 1 : Math.max(1, (double) length / limits.requestBytes());
        requests.of(write).forEach(bucket -> bucket.add(counted));
        bytes.of(write).forEach(bucket -> bucket.add((double) length));
    }

    private long waitNanos(boolean write) {
        long now = System.nanoTime();
        long longest = 0;
        for (Buckets buckets : List.of(requests, bytes)) {
            for (Bucket bucket : buckets.of(write)) {
                longest = Math.max(longest, bucket.waitNanos(now));
            }
        }
        return longest;
    }
}
