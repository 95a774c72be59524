package dev.lockstep.backup;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.copy.DeviceCopy;
import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;

/// Turns SIGINT, SIGTERM and SIGHUP into an interrupt of the creating thread, and delays the exit until that thread
/// has cleaned up and closed this object.
/// @hidden
public final class Interruption implements AutoCloseable {
    /// Enough to stop a freeze hook and run a thaw hook. It bounds the wait for a stalled file system.
    private static final Duration CLEANUP_TIMEOUT = Duration.ofSeconds(45);

    private final Thread worker = Thread.currentThread();
    private final Thread hook = Thread.ofPlatform().name("interruption").unstarted(this::interrupt);
    private final CountDownLatch closed = new CountDownLatch(1);

    /// Work that does I/O.
    public interface Task {
        void run() throws IOException, InterruptedException;
    }

    public Interruption() {
        Runtime.getRuntime().addShutdownHook(hook);
    }

    private void interrupt() {
        worker.interrupt();
        try {
            boolean _ = closed.await(CLEANUP_TIMEOUT.toSeconds(), TimeUnit.SECONDS);
        } catch (InterruptedException _) {
            // The process exits.
        }
    }

    @Override
    public void close() {
        try {
            boolean _ = Runtime.getRuntime().removeShutdownHook(hook);
        } catch (IllegalStateException _) {
            // A signal has started the shutdown.
            closed.countDown();
        }
    }

    /// Throws if this thread is interrupted.
    public static void check() throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
    }

    /// Runs a copy, and cancels it if this thread is interrupted.
    public static void copy(DeviceCopy copy) throws IOException {
        await(copy::run, () -> copy.cancel(new BlockException(BlockException.Kind.IO, "interrupted")));
    }

    /// Runs a task to its end, even if this thread is interrupted.
    public static void shield(Task task) throws IOException {
        await(task, () -> {});
    }

    /// Runs a task on another thread, and preserves this thread's interrupt status.
    private static void await(Task task, Runnable onInterrupt) throws IOException {
        FutureTask<Boolean> result = new FutureTask<>(() -> {
            task.run();
            return true;
        });
        Thread _ = Thread.ofPlatform().name("backup-task").start(result);
        boolean interrupted = false;
        try {
            while (true) {
                try {
                    Boolean _ = result.get();
                    return;
                } catch (InterruptedException _) {
                    interrupted = true;
                    onInterrupt.run();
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
