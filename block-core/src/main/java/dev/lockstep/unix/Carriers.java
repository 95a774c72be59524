package dev.lockstep.unix;

import java.lang.management.ManagementFactory;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.ForkJoinWorkerThread;
import org.jspecify.annotations.Nullable;

/// Gives the scheduler of virtual threads another carrier for each one that is blocked in the kernel. The JDK does not
/// do so for native calls, nor for most of `java.nio.file`. Confined to the thread of the [Watchdog].
final class Carriers {
    /// CPU times are compared only after all carriers were occupied in this many consecutive samples.
    private static final int SATURATED_SAMPLES = 3;

    private static final int ADDED_MAX = 4096;

    /// Null until the first virtual thread has run.
    private @Nullable ForkJoinPool scheduler;

    /// The CPU time of each carrier at the last sample, in nanoseconds.
    private Map<Thread, Long> cpuTimes = Map.of();

    private int saturated;
    private int added;

    /// Takes a sample, and returns whether all carriers are occupied.
    boolean replaceBlocked() {
        if (scheduler == null) {
            carriers().forEach(carrier -> scheduler = carrier.getPool());
        }
        ForkJoinPool pool = scheduler;
        if (pool == null) {
            return false;
        }
        int occupied = pool.getActiveThreadCount();
        saturated = occupied < pool.getParallelism() ? 0 : Math.min(saturated + 1, SATURATED_SAMPLES);
        if (saturated < SATURATED_SAMPLES && added == 0) {
            cpuTimes = Map.of();
            return saturated > 0;
        }
        int running = countRunning();
        // If none runs, many more virtual threads may be about to block.
        int blocked = running == 0 && saturated > 0 ? 2 * occupied : occupied - running;
        int wanted = Math.clamp(blocked, Math.min(added, occupied), ADDED_MAX);
        pool.setParallelism(Math.max(1, pool.getParallelism() - added + wanted));
        added = wanted;
        if (added > 0 && (pool.hasQueuedSubmissions() || pool.getQueuedTaskCount() > 0)) {
            wake(pool);
        }
        return saturated > 0;
    }

    /// Counts the carriers that are new or have used the CPU since the last sample.
    private int countRunning() {
        Map<Thread, Long> before = cpuTimes;
        cpuTimes = new HashMap<>();
        int running = 0;
        for (Thread carrier : carriers()) {
            Long nanos = ManagementFactory.getThreadMXBean().getThreadCpuTime(carrier.threadId());
            cpuTimes.put(carrier, nanos);
            running += nanos >= 0 && nanos.equals(before.get(carrier)) ? 0 : 1;
        }
        return running;
    }

    /// A pool starts a thread only when a task enters an empty queue. Its shared queues may all have tasks, but that
    /// of a new worker has none.
    private static void wake(ForkJoinPool pool) {
        new ForkJoinWorkerThread(pool) {
            @Override
            public void run() {
                pool.execute(() -> {});
            }
        }.start();
    }

    private static List<ForkJoinWorkerThread> carriers() {
        ThreadGroup root = Thread.currentThread().getThreadGroup();
        while (root.getParent() != null) {
            root = root.getParent();
        }
        Thread[] threads = new Thread[2 * root.activeCount()];
        return Arrays.stream(threads, 0, root.enumerate(threads))
                .filter(thread -> thread.getClass().getName().equals("jdk.internal.misc.CarrierThread"))
                .map(ForkJoinWorkerThread.class::cast)
                .toList();
    }
}
