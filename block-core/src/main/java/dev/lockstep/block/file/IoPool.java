package dev.lockstep.block.file;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.IoCall;
import dev.lockstep.block.Simulation;
import java.util.concurrent.Executor;
import java.util.concurrent.Semaphore;
import org.jspecify.annotations.Nullable;

/// Runs blocking system calls on platform threads while the calling virtual thread parks.
///
/// A native call pins its carrier, and there is one carrier per core, so a few slow disks could
/// otherwise stop all virtual threads. Each device has its own `IoPool`, which limits its calls in
/// flight; the threads are shared. A hung disk therefore cannot take another disk's threads.
public final class IoPool {
    /// The maximum number of calls in flight per device. Disks peak at a queue depth of 8 to 32. A
    /// thread touches about 50 KiB of stack, so a device uses less than 1 MiB.
    static final int CALLS_IN_FLIGHT_MAX = 16;

    private final Semaphore permits;

    /// Creates the pool of one device.
    public IoPool() {
        this(CALLS_IN_FLIGHT_MAX);
    }

    IoPool(int callsInFlightMax) {
        permits = new Semaphore(callsInFlightMax);
    }

    /// Runs the call and returns its result. A platform thread or a simulated one runs it directly. The call takes no
    /// lock and enters no gate.
    public <T extends @Nullable Object> T call(IoCall<T, BlockException> call) throws BlockException {
        if (!Thread.currentThread().isVirtual() || Simulation.isActive()) {
            return call.run();
        }
        permits.acquireUninterruptibly();
        try {
            return FileCalls.call(call);
        } finally {
            permits.release();
        }
    }

    /// Starts a task on a platform thread. The caller bounds the number of its tasks.
    public static void start(Runnable task) {
        FileCalls.THREADS.execute(task);
    }

    /// Starts a task on a platform thread if it gets a permit and the system has a thread, and otherwise on a virtual
    /// thread.
    public static void start(Semaphore permits, Runnable task) {
        start(FileCalls.THREADS, permits, task);
    }

    static void start(Executor platformThreads, Semaphore permits, Runnable task) {
        if (permits.tryAcquire()) {
            try {
                platformThreads.execute(() -> {
                    try {
                        task.run();
                    } finally {
                        permits.release();
                    }
                });
                return;
            } catch (OutOfMemoryError _) {
                // The process is at its limit of threads. Other requests may already wait for this task.
                permits.release();
            }
        }
        Thread.startVirtualThread(task);
    }
}
