package dev.lockstep.colo.actor;

import dev.lockstep.runtime.Notifier;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicInteger;

/// Counts the tasks that use a node's files, so that the node can close those after the last task. Thread-safe.
public final class BackgroundWork implements Executor {
    private final Executor threads;
    private final AtomicInteger pending = new AtomicInteger();
    private final Notifier completions = new Notifier();

    public BackgroundWork(Executor threads) {
        this.threads = threads;
    }

    @Override
    public void execute(Runnable task) {
        pending.incrementAndGet();
        threads.execute(() -> {
            try {
                task.run();
            } finally {
                pending.decrementAndGet();
                completions.signal();
            }
        });
    }

    /// Waits until no task is queued or running. It cannot be interrupted, and no task may call it.
    public void await() {
        boolean _ = completions.awaitUninterruptibly(() -> pending.get() == 0, Long.MAX_VALUE);
    }
}
