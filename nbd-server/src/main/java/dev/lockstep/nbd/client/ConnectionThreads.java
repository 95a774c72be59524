package dev.lockstep.nbd.client;

import java.util.concurrent.atomic.AtomicInteger;

/// Creates the threads that live as long as a connection.
///
/// A platform thread reacts even while requests occupy every carrier. A host with hundreds of volumes has a mostly
/// idle connection to each of their replicas, so only its first connections get platform threads.
final class ConnectionThreads {
    private static final int PLATFORM_THREADS_MAX = 16;
    private static final AtomicInteger RUNNING = new AtomicInteger();

    private ConnectionThreads() {}

    /// Returns a thread that has not been started.
    ///
    /// @param mayBeVirtual whether the connection is one between nodes, which [RemoteOptions#waitersRead] marks
    static Thread create(String name, boolean mayBeVirtual, Runnable task) {
        if (mayBeVirtual && RUNNING.get() >= PLATFORM_THREADS_MAX) {
            return Thread.ofVirtual().name(name).unstarted(task);
        }
        return Thread.ofPlatform().daemon().name(name).unstarted(() -> {
            RUNNING.incrementAndGet();
            try {
                task.run();
            } finally {
                RUNNING.decrementAndGet();
            }
        });
    }
}
