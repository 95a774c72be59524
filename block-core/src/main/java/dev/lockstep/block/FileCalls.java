package dev.lockstep.block;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/// Runs infrequent calls to a file system, such as the creation of a file, without pinning a carrier thread. A hung
/// file system could otherwise stop all virtual threads, including those that would report its time-out.
///
/// Each call of a virtual thread gets a new platform thread, so drives share no limit. The call has neither the
/// caller's locks nor its scoped values. The requests of an open device use its `IoPool` instead.
public final class FileCalls {
    /// The queries of [#testWithin] that have not returned, by their keys.
    private static final Map<Object, Query> QUERIES = new ConcurrentHashMap<>();

    private record Query(long deadlineNanos, CountDownLatch ended, AtomicBoolean result) {}

    private FileCalls() {}

    /// A call with a result.
    @FunctionalInterface
    public interface Call<T extends @Nullable Object, X extends Exception> {
        /// Makes the call.
        T run() throws X;
    }

    /// A call without a result.
    @FunctionalInterface
    public interface Action<X extends Exception> {
        /// Makes the call.
        void run() throws X;
    }

    /// Runs a call as [#call] does.
    public static <X extends Exception> void run(Action<X> action) throws X {
        boolean _ = call(() -> {
            action.run();
            return true;
        });
    }

    /// Runs a call and waits for its result, despite interrupts. A platform thread or a simulated one runs it directly.
    public static <T, X extends Exception> T call(Call<T, X> call) throws X {
        return !Thread.currentThread().isVirtual() || Simulation.isActive()
                ? call.run()
                : callOn(FileCalls::startThread, call);
    }

    /// Runs a call on an executor, and waits for its result, despite interrupts.
    public static <T extends @Nullable Object, X extends Exception> T callOn(Executor threads, Call<T, X> call)
            throws X {
        List<T> result = new ArrayList<>(1);
        BackgroundCall task = new BackgroundCall(() -> result.add(call.run()));
        threads.execute(task);
        task.<X>join();
        return result.getFirst();
    }

    /// Returns the result of a query, or false if it is late, for callers that can do without the answer. A query that
    /// hangs holds one thread, and delays its callers once.
    ///
    /// @param key identifies the query. While one with an equal key runs, the caller shares its result and deadline
    public static boolean testWithin(Object key, Duration timeout, BooleanSupplier test) {
        if (Simulation.isActive()) {
            return test.getAsBoolean();
        }
        Query fresh = new Query(System.nanoTime() + timeout.toNanos(), new CountDownLatch(1), new AtomicBoolean());
        Query query = QUERIES.putIfAbsent(key, fresh);
        if (query == null) {
            query = fresh;
            startThread(() -> {
                try {
                    fresh.result.set(test.getAsBoolean());
                } finally {
                    QUERIES.remove(key);
                    fresh.ended.countDown();
                }
            });
        }
        try {
            boolean _ = query.ended.await(query.deadlineNanos - System.nanoTime(), TimeUnit.NANOSECONDS);
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
        return query.result.get();
    }

    private static void startThread(Runnable task) {
        try {
            Thread.ofPlatform().daemon().name("lockstep-file").start(task);
        } catch (OutOfMemoryError _) {
            // The process is at its limit of threads, and must still be able to close its files.
            task.run();
        }
    }
}
