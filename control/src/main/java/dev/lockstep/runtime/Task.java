package dev.lockstep.runtime;

import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Work that runs on another thread of the [HostRuntime]. It is the one way to run calls side by side, or to limit the
/// wait for a call that may hang. Thread-safe.
public final class Task<T> {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    public interface Work<T> {
        T run() throws IOException, InterruptedException;
    }

    public interface Action {
        void run() throws IOException, InterruptedException;
    }

    public interface Operation<I, T> {
        T apply(I item) throws IOException, InterruptedException;
    }

    private final Notifier ended = new Notifier();
    private volatile boolean done;
    private @Nullable T result;
    private @Nullable Throwable failure;

    /// Guards: thread, interrupted. It keeps an interrupt from reaching a pooled thread's next work.
    private final ReentrantLock lock = new ReentrantLock();

    /// The thread, while it runs the work.
    private @Nullable Thread thread;

    private boolean interrupted;

    private Task() {}

    /// Starts work on a virtual thread.
    public static <T> Task<T> start(String name, Work<T> work) {
        Task<T> task = new Task<>();
        HostRuntime.CURRENT.start(name, () -> task.execute(work));
        return task;
    }

    /// Starts work whose result no caller needs. A failure is logged.
    public static Task<?> run(String name, Action action) {
        return start(name, () -> {
            try {
                action.run();
            } catch (IOException e) {
                LOG.debug("{}: {}", name, e.getMessage());
            } catch (RuntimeException e) {
                LOG.error("{} has failed", name, e);
            }
            return true;
        });
    }

    /// Starts work on files, whose disk may hang.
    public static <T> Task<T> onDisk(Work<T> work) {
        Task<T> task = new Task<>();
        HostRuntime.CURRENT.startOnDisk(() -> task.execute(work));
        return task;
    }

    /// Runs an operation on all items at once, and returns the results in their order when all have ended.
    ///
    /// @throws IOException the failure of the first item that has one
    public static <I, T> List<T> map(Collection<I> items, Operation<I, T> operation)
            throws IOException, InterruptedException {
        List<Task<T>> tasks = items.stream()
                .map(it -> start("part", () -> operation.apply(it)))
                .toList();
        try {
            for (Task<T> task : tasks) {
                boolean _ = task.join(Time.UNLIMITED);
            }
        } finally {
            tasks.forEach(Task::interrupt);
        }
        List<T> results = new ArrayList<>();
        for (Task<T> task : tasks) {
            results.add(task.await());
        }
        return results;
    }

    private void execute(Work<T> work) {
        try {
            setThread(Thread.currentThread());
            result = work.run();
        } catch (IOException | InterruptedException | RuntimeException | Error e) {
            failure = e;
            if (e instanceof Error) {
                // No caller may be waiting for the result.
                LOG.error("{} has failed", Thread.currentThread().getName(), e);
            }
        } finally {
            setThread(null);
            done = true;
            ended.signal();
        }
    }

    private void setThread(@Nullable Thread running) {
        lock.lock();
        try {
            thread = running;
            if (interrupted) {
                interrupt();
            }
        } finally {
            lock.unlock();
        }
    }

    /// Interrupts the work, without waiting for its end.
    public void interrupt() {
        lock.lock();
        try {
            interrupted = true;
            if (thread != null) {
                thread.interrupt();
            }
        } finally {
            lock.unlock();
        }
    }

    public boolean isDone() {
        return done;
    }

    /// Waits a limited time for the end of the work, and returns whether it has ended.
    public boolean join(Duration timeout) throws InterruptedException {
        return ended.await(this::isDone, timeout);
    }

    /// Waits for the end of the work. An interrupt is kept and does not end the wait.
    void joinUninterruptibly() {
        boolean _ = ended.awaitUninterruptibly(this::isDone, Time.UNLIMITED.toNanos());
    }

    /// Waits for the result, or throws what the work has thrown. An interrupt ends the wait, and the work continues.
    public T await() throws IOException, InterruptedException {
        boolean _ = join(Time.UNLIMITED);
        return switch (failure) {
            case null -> Objects.requireNonNull(result);
            case IOException e -> throw e;
            case RuntimeException e -> throw e;
            case Error e -> throw e;
            default -> throw new IOException("it was interrupted", failure);
        };
    }

    /// Waits a limited time for the result. After that the work continues.
    ///
    /// @param hung the message of the exception at the time-out
    public T await(Duration timeout, String hung) throws IOException, InterruptedException {
        if (!join(timeout)) {
            throw new IOException(hung);
        }
        return await();
    }
}
