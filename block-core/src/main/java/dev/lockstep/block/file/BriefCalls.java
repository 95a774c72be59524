package dev.lockstep.block.file;

import dev.lockstep.block.Simulation;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.BooleanSupplier;

/// Queries a file system for callers that can do without the answer. A query that hangs holds one thread, and delays
/// its callers once. Thread-safe.
public final class BriefCalls {
    private static final Map<Object, Call> RUNNING = new ConcurrentHashMap<>();

    private record Call(long deadlineNanos, CountDownLatch ended, AtomicBoolean result) {}

    private BriefCalls() {}

    /// Returns the result of a query, or false if it is late.
    ///
    /// @param key identifies the query. While one with an equal key runs, the caller shares its result and deadline
    public static boolean test(Object key, Duration timeout, BooleanSupplier query) {
        if (Simulation.isActive()) {
            return query.getAsBoolean();
        }
        Call fresh = new Call(System.nanoTime() + timeout.toNanos(), new CountDownLatch(1), new AtomicBoolean());
        Call call = RUNNING.putIfAbsent(key, fresh);
        if (call == null) {
            call = fresh;
            Runnable task = () -> {
                try {
                    fresh.result.set(query.getAsBoolean());
                } finally {
                    RUNNING.remove(key);
                    fresh.ended.countDown();
                }
            };
            try {
                IoPool.start(task);
            } catch (OutOfMemoryError _) {
                // The process is at its limit of threads.
                task.run();
            }
        }
        try {
            boolean _ = call.ended.await(call.deadlineNanos - System.nanoTime(), TimeUnit.NANOSECONDS);
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
        return call.result.get();
    }
}
