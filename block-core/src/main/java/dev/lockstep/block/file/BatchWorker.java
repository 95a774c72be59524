package dev.lockstep.block.file;

import dev.lockstep.block.WriteBatch;
import java.util.ArrayList;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;

/// Passes queued items in batches to a handler in a [WriteBatch]. A batch holds the items that arrived during
/// the previous one, so a burst costs one wake-up. An idle worker has no thread. Thread-safe.
public final class BatchWorker<T> {
    /// Limits the platform threads of all workers. Further workers use virtual threads, so hung ones delay no other.
    private static final Semaphore PLATFORM_THREADS = new Semaphore(64);

    private final Consumer<List<T>> handler;
    private final Queue<T> queue = new ConcurrentLinkedQueue<>();

    /// The items that are queued or being handled. The caller that raises it from 0 starts the thread.
    private final AtomicInteger backlog = new AtomicInteger();

    /// @param handler receives one batch at a time, in the order of submission. It must not throw
    public BatchWorker(Consumer<List<T>> handler) {
        this.handler = handler;
    }

    /// Queues an item. It does not block.
    public void submit(T item) {
        queue.add(item);
        if (backlog.getAndIncrement() == 0) {
            IoPool.start(PLATFORM_THREADS, this::work);
        }
    }

    private void work() {
        if (Thread.currentThread().isVirtual()) {
            drain();
        } else {
            WriteBatch.run(this::drain);
        }
    }

    private void drain() {
        for (int count = backlog.get(); count > 0; count = backlog.addAndGet(-count)) {
            List<T> batch = new ArrayList<>(count);
            while (batch.size() < count) {
                batch.add(queue.remove());
            }
            handler.accept(batch);
        }
    }
}
