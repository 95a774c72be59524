package dev.lockstep.backup;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Simulation;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.posix.DelayedExit;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.time.Duration;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;

/// Turns SIGINT, SIGTERM and SIGHUP into an interrupt of the creating thread, and delays the exit until that thread
/// has cleaned up and closed this object.
public final class Interruption implements AutoCloseable {
    /// Enough to stop a freeze hook and run a thaw hook. It bounds the wait for a stalled file system.
    private static final Duration CLEANUP_TIMEOUT = Duration.ofSeconds(45);

    private static final int ATTEMPT_SECONDS = 15;

    private final DelayedExit exit = new DelayedExit(CLEANUP_TIMEOUT, Thread.currentThread()::interrupt, () -> {});

    /// Work that does I/O.
    public interface Task {
        void run() throws IOException, InterruptedException;
    }

    @Override
    public void close() {
        exit.close();
    }

    /// Throws if this thread is interrupted.
    public static void check() throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
    }

    /// Sleeps. An interrupt ends that with an exception, and stays set.
    static void pause(Duration time) throws InterruptedIOException {
        try {
            Thread.sleep(time);
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
            throw new InterruptedIOException("interrupted");
        }
    }

    /// Runs a copy, and cancels it if this thread is interrupted.
    static void copy(DeviceCopy copy) throws IOException {
        copy(copy, () -> {}, () -> {});
    }

    /// Runs a copy that can be interrupted, with callbacks on this thread.
    ///
    /// @param onCancel ends the requests in flight
    static void copy(DeviceCopy copy, Runnable onCancel, Runnable eachSecond) throws IOException {
        await(
                copy::run,
                _ -> {
                    copy.cancel(new BlockException(BlockException.Kind.IO, "interrupted"));
                    onCancel.run();
                },
                _ -> eachSecond.run());
    }

    /// Runs a task to its end, even if this thread is interrupted.
    public static void shield(Task task) throws IOException {
        await(task, _ -> {}, _ -> {});
    }

    /// Runs a clean-up that a later command can repeat, even if this thread is interrupted. The task is interrupted
    /// after [#ATTEMPT_SECONDS], and its failure is ignored.
    static void attempt(Task task) {
        AtomicInteger seconds = new AtomicInteger();
        try {
            await(task, _ -> {}, thread -> {
                if (seconds.incrementAndGet() >= ATTEMPT_SECONDS) {
                    thread.interrupt();
                }
            });
        } catch (IOException _) {
            // The next writer cleans up.
        }
    }

    /// Runs a task on another thread, and preserves this thread's interrupt status. The callbacks receive that thread.
    private static void await(Task task, Consumer<Thread> onInterrupt, Consumer<Thread> eachSecond) throws IOException {
        FutureTask<Boolean> result = new FutureTask<>(() -> {
            task.run();
            return true;
        });
        Thread thread = (Simulation.isActive() ? Thread.ofVirtual() : Thread.ofPlatform())
                .name("backup-task")
                .start(result);
        boolean interrupted = false;
        try {
            while (true) {
                try {
                    Boolean _ = Simulation.isActive() ? result.get() : result.get(1, TimeUnit.SECONDS);
                    return;
                } catch (TimeoutException _) {
                    eachSecond.accept(thread);
                } catch (InterruptedException _) {
                    interrupted = true;
                    onInterrupt.accept(thread);
                }
            }
        } catch (ExecutionException e) {
            if (e.getCause() instanceof IOException failure) {
                throw failure;
            }
            throw new IllegalStateException(e);
        } finally {
            if (interrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }
}
