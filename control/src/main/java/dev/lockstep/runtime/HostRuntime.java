package dev.lockstep.runtime;

import dev.lockstep.block.file.IoPool;
import java.security.SecureRandom;
import java.time.Instant;
import java.util.ServiceLoader;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.random.RandomGenerator;

/// The source of time, threads and random numbers. The default methods are those of a real host. A simulation supplies
/// its own as a [ServiceLoader] provider. The cluster's code uses it through [Time], [Task] and [Notifier].
public interface HostRuntime {
    HostRuntime CURRENT = ServiceLoader.load(HostRuntime.class, HostRuntime.class.getClassLoader())
            .findFirst()
            .orElseGet(() -> new HostRuntime() {});

    /// Reads a monotonic clock. Only differences between its readings have a meaning.
    default long nanos() {
        return System.nanoTime();
    }

    default Instant now() {
        return Instant.now();
    }

    /// Blocks like [LockSupport#parkNanos].
    default void park(long nanos) {
        LockSupport.parkNanos(nanos);
    }

    /// Waits like [CountDownLatch#await(long, TimeUnit)].
    default boolean await(CountDownLatch latch, long nanos) throws InterruptedException {
        return latch.await(nanos, TimeUnit.NANOSECONDS);
    }

    /// Runs work on a new virtual thread.
    default void start(String name, Runnable work) {
        Thread.ofVirtual().name(name).start(work);
    }

    /// Runs work on a platform thread. On a disk that hangs, a virtual thread would pin one of the few carriers that
    /// all volumes need.
    default void startOnDisk(Runnable work) {
        IoPool.start(work);
    }

    /// Returns a generator that is fit for keys.
    default RandomGenerator random() {
        return new SecureRandom();
    }
}
