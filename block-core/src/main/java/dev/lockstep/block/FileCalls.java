package dev.lockstep.block;

import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/// Gives a call to a file system a platform thread, as a [BackgroundCall], so that it pins no carrier.
///
/// The watchdog replaces only a carrier that hangs. Calls that are merely slow, such as syncs, or look-ups on a distant
/// server, could occupy all carriers and would delay the requests to every other disk.
public final class FileCalls {
    private static final long IDLE_SECONDS = 5;

    /// The platform threads for blocking calls. They have no limit, so a hung drive cannot take those of another.
    public static final Executor THREADS = new ThreadPoolExecutor(
            0,
            Integer.MAX_VALUE,
            IDLE_SECONDS,
            TimeUnit.SECONDS,
            new SynchronousQueue<>(),
            Thread.ofPlatform().daemon().name("lockstep-io-", 0).factory());

    /// The queries of [#testWithin] that have not returned, by their keys.
    private static final Map<Object, Query> QUERIES = new ConcurrentHashMap<>();

    private record Query(BackgroundCall<Boolean> call, long deadlineNanos) {}

    private FileCalls() {}

    /// Runs an action as [#call] runs a call.
    public static <X extends Exception> void run(IoAction<X> action) throws X {
        boolean _ = call(action.asCall());
    }

    /// Runs a call and waits for its result, despite interrupts. A platform thread or a simulated one runs it directly.
    public static <T extends @Nullable Object, X extends Exception> T call(IoCall<T, X> call) throws X {
        return !Thread.currentThread().isVirtual() || Simulation.isActive()
                ? call.run()
                : BackgroundCall.start(FileCalls::execute, call).<X>join();
    }

    /// Runs a call, and returns nothing if it is late.
    public static <T, X extends Exception> Optional<T> callWithin(Duration timeout, IoCall<T, X> call) throws X {
        if (Simulation.isActive()) {
            return Optional.of(call.run());
        }
        BackgroundCall<T> started = BackgroundCall.start(FileCalls::execute, call);
        return started.await(timeout.toNanos()) ? Optional.of(started.<X>join()) : Optional.empty();
    }

    /// Returns the result of a query, or false if it is late or fails, for callers that can do without the answer. A
    /// query that hangs holds one thread, and delays its callers once.
    ///
    /// @param key identifies the query. While one with an equal key runs, the caller shares its result and deadline
    public static boolean testWithin(Object key, Duration timeout, BooleanSupplier test) {
        if (Simulation.isActive()) {
            return test.getAsBoolean();
        }
        BackgroundCall<Boolean> fresh = new BackgroundCall<>(() -> {
            try {
                return test.getAsBoolean();
            } finally {
                QUERIES.remove(key);
            }
        });
        Query query = QUERIES.computeIfAbsent(key, _ -> new Query(fresh, System.nanoTime() + timeout.toNanos()));
        if (query.call.equals(fresh)) {
            execute(() -> {
                fresh.run();
                // A failure is a bug, which this thread's handler reports.
                boolean _ = fresh.<RuntimeException>join();
            });
        }
        // The callers wait in turn, and all for the same deadline.
        synchronized (query) {
            return query.call.await(query.deadlineNanos - System.nanoTime())
                    && query.call.failure() == null
                    && query.call.<RuntimeException>join();
        }
    }

    private static void execute(Runnable task) {
        try {
            THREADS.execute(task);
        } catch (OutOfMemoryError _) {
            // The process is at its limit of threads, and must still be able to close its files.
            task.run();
        }
    }
}
