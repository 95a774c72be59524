package dev.lockstep.colo.actor;

import java.time.Duration;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.jspecify.annotations.Nullable;

/// Runs tasks one at a time and in order, on the threads of a shared pool. It uses no thread while it has no task.
final class SerialExecutor implements Executor {
    /// After this many tasks, the other users of the pool get their turn.
    private static final int BATCH_MAX = 64;

    private final Executor pool;
    private final Queue<Runnable> tasks = new ConcurrentLinkedQueue<>();

    /// The tasks that are queued or running. The thread that raises it from 0 starts the work.
    private final AtomicInteger backlog = new AtomicInteger();

    private volatile @Nullable Thread running;

    SerialExecutor(Executor pool) {
        this.pool = pool;
    }

    /// Queues a task, which must not throw. It never blocks.
    @Override
    public void execute(Runnable task) {
        tasks.add(task);
        if (backlog.getAndIncrement() == 0) {
            pool.execute(this::drain);
        }
    }

    private void drain() {
        for (int done = 0; done < BATCH_MAX; done++) {
            running = Thread.currentThread();
            tasks.remove().run();
            running = null;
            if (backlog.decrementAndGet() == 0) {
                return;
            }
        }
        pool.execute(this::drain);
    }

    /// Waits for the tasks that are queued, at most until the time-out. It returns at once if one of them calls it.
    void awaitQueued(Duration timeout) throws InterruptedException {
        if (!Thread.currentThread().equals(running)) {
            CountDownLatch reached = new CountDownLatch(1);
            execute(reached::countDown);
            boolean _ = reached.await(timeout.toNanos(), TimeUnit.NANOSECONDS);
        }
    }
}
