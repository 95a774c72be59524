package dev.lockstep.repagent.site;

import java.lang.management.ManagementFactory;
import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import jdk.management.VirtualThreadSchedulerMXBean;

/// The monotonic time of a site. It runs fast only while no virtual thread has work, so that a loaded machine rarely
/// causes a time-out. Thread-safe.
final class SiteTime implements AutoCloseable {
    private static final VirtualThreadSchedulerMXBean SCHEDULER =
            ManagementFactory.getPlatformMXBean(VirtualThreadSchedulerMXBean.class);
    private static final long TICK_NANOS = 2_000_000;
    private static final int BUSY_SPEED = 5;

    private final AtomicLong nanos = new AtomicLong();
    private volatile int speed = 50;
    private volatile boolean isClosed;

    SiteTime() {
        Thread _ = Thread.ofPlatform().daemon().name("site-time").start(this::tick);
    }

    private void tick() {
        while (!isClosed) {
            LockSupport.parkNanos(TICK_NANOS);
            boolean isIdle = SCHEDULER.getMountedVirtualThreadCount() + SCHEDULER.getQueuedVirtualThreadCount() == 0;
            nanos.addAndGet(TICK_NANOS * (isIdle ? speed : Math.min(speed, BUSY_SPEED)));
        }
    }

    long nanos() {
        return nanos.get();
    }

    void skip(Duration time) {
        nanos.addAndGet(time.toNanos());
    }

    void setSpeed(int factor) {
        speed = factor;
    }

    /// Returns the real time in which a simulated time can pass at the earliest.
    long realNanos(long simulated) {
        return Math.clamp(simulated / speed, TICK_NANOS, 100 * TICK_NANOS);
    }

    boolean await(CountDownLatch latch, long timeoutNanos) throws InterruptedException {
        long end = nanos() + timeoutNanos;
        while (!isClosed && end - nanos() > 0) {
            if (latch.await(realNanos(end - nanos()), TimeUnit.NANOSECONDS)) {
                return true;
            }
        }
        return latch.getCount() == 0;
    }

    void sleepUntil(long end) {
        while (!isClosed && end - nanos() > 0) {
            LockSupport.parkNanos(realNanos(end - nanos()));
        }
    }

    boolean isClosed() {
        return isClosed;
    }

    @Override
    public void close() {
        isClosed = true;
    }
}
