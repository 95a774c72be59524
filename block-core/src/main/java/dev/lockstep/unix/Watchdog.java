package dev.lockstep.unix;

import java.time.Duration;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;

/// Replaces the shared threads that hang in a system call: the leaders of [LoopThreads], and
/// the JDK's [Carriers]. No call to a file is certain to return, and none can be cancelled. Thread-safe.
///
/// It samples the threads, so a call needs neither a timer nor the clock. Replacing a thread that was merely slow is
/// harmless.
public final class Watchdog {
    private static final Duration BUSY_INTERVAL = Duration.ofMillis(50);
    private static final Duration IDLE_INTERVAL = Duration.ofMillis(250);

    private static final Set<LoopThreads> LOOPS = ConcurrentHashMap.newKeySet();
    private static final Set<Thread> PARKED = ConcurrentHashMap.newKeySet();
    private static final Queue<Runnable> DUE = new ConcurrentLinkedQueue<>();
    private static final AtomicBoolean IS_STARTED = new AtomicBoolean();

    /// A thread counts as hung when this many further samples have found it in the same step.
    private static final int HUNG_SAMPLES = 2;

    /// The samples of one thread. Confined to the watchdog.
    static final class Samples {
        private long step = -1;
        private int repeats;

        /// Takes a sample, and returns whether the thread has been in that step for too long.
        boolean isStuckAt(long current) {
            repeats = current == step ? Math.min(repeats + 1, HUNG_SAMPLES) : 0;
            step = current;
            return repeats == HUNG_SAMPLES;
        }

        /// Whether the last sample has found a new step.
        boolean hasMoved() {
            return repeats == 0;
        }
    }

    private Watchdog() {}

    /// Starts the process's watchdog unless it runs.
    public static void start() {
        if (!IS_STARTED.get() && !IS_STARTED.getAndSet(true)) {
            try {
                Thread.ofPlatform().daemon().name("lockstep-watchdog").start(Watchdog::run);
            } catch (OutOfMemoryError _) {
                // The process is at its limit of threads. The next caller tries again.
                IS_STARTED.set(false);
            }
        }
    }

    /// Parks the calling thread without a timer, until the next sample at the latest. Returns false at once if that
    /// may take longer than `nanos`.
    public static boolean tryPark(long nanos) {
        start();
        if (nanos <= IDLE_INTERVAL.toNanos() || !IS_STARTED.get()) {
            return false;
        }
        PARKED.add(Thread.currentThread());
        LockSupport.park();
        PARKED.remove(Thread.currentThread());
        return true;
    }

    /// Runs a task at the next sample, which costs less than a timer. The task must not block.
    public static void runAtNextSample(Runnable task) {
        DUE.add(task);
        start();
    }

    static void add(LoopThreads loop) {
        LOOPS.add(loop);
        start();
    }

    static void remove(LoopThreads loop) {
        LOOPS.remove(loop);
    }

    private static void run() {
        Carriers carriers = new Carriers();
        boolean isBusy = false;
        boolean hasFailed = false;
        while (true) {
            // An embedding program may interrupt all threads, and an interrupted thread does not park.
            boolean _ = Thread.interrupted();
            LockSupport.parkNanos((isBusy ? BUSY_INTERVAL : IDLE_INTERVAL).toNanos());
            try {
                PARKED.forEach(LockSupport::unpark);
                isBusy = !DUE.isEmpty();
                for (int count = DUE.size(); count > 0; count--) {
                    DUE.remove().run();
                }
                for (LoopThreads loop : LOOPS) {
                    isBusy |= loop.replaceBlockedLeader();
                }
                isBusy |= carriers.replaceBlocked();
            } catch (OutOfMemoryError _) {
                // The next sample tries again to start a thread.
            } catch (RuntimeException | Error e) {
                // The time-outs of parked threads depend on this thread, so it must not end.
                if (!hasFailed) {
                    Thread.currentThread().getUncaughtExceptionHandler().uncaughtException(Thread.currentThread(), e);
                }
                hasFailed = true;
            }
        }
    }
}
