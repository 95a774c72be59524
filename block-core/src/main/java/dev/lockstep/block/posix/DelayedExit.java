package dev.lockstep.block.posix;

import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;

/// Delays the exit after SIGINT, SIGTERM or SIGHUP until a command has stopped and closed this object, for a limited
/// time, because the command's I/O may hang. The exit status is 128 plus the signal's number. Thread-safe.
public final class DelayedExit implements AutoCloseable {
    /// How long a command takes to stop if its storage responds.
    public static final Duration STOP_TIMEOUT = Duration.ofSeconds(5);

    private static final Duration ABANDON_TIMEOUT = Duration.ofSeconds(1);
    private static final Duration POLL_INTERVAL = Duration.ofMillis(100);

    private static final CountDownLatch REPORTED = new CountDownLatch(1);

    /// Taken once: by the command that reports its own result, or by the hook that abandons the command.
    private static final Semaphore OUTCOME = new Semaphore(1);

    private static final AtomicInteger PROTECTED_SECTIONS = new AtomicInteger();

    private final CountDownLatch closed = new CountDownLatch(1);
    private final Thread hook = Thread.ofPlatform().name("interruption").unstarted(this::delay);
    private final Duration timeout;
    private final Runnable stop;
    private final Runnable abandon;

    /// A part of a command that a repeated signal does not cut short.
    public interface ProtectedSection extends AutoCloseable {
        @Override
        void close();
    }

    /// Starts deferring signals. Each action runs on a thread of its own, and may hang.
    ///
    /// @param timeout how long the command may take to stop. After [#STOP_TIMEOUT], a repeated signal ends the wait
    /// @param stop requests that the command stop
    /// @param abandon runs before the exit if the command has not stopped in time
    public DelayedExit(Duration timeout, Runnable stop, Runnable abandon) {
        this.timeout = timeout;
        this.stop = stop;
        this.abandon = abandon;
        Runtime.getRuntime().addShutdownHook(hook);
    }

    /// Begins a section that a repeated signal does not cut short.
    public static ProtectedSection protect() {
        PROTECTED_SECTIONS.incrementAndGet();
        return PROTECTED_SECTIONS::decrementAndGet;
    }

    /// Records that the process's command has printed its result. It never returns if the command was abandoned.
    public static void commandEnded() {
        OUTCOME.acquireUninterruptibly();
        REPORTED.countDown();
    }

    private void delay() {
        try {
            Thread.ofPlatform().daemon().start(stop);
            if (awaitClosed()) {
                boolean _ = await(REPORTED, STOP_TIMEOUT);
            } else if (OUTCOME.tryAcquire()) {
                System.err.printf(
                        "lockstep: interrupted, and its I/O has not ended within %d s; exiting without it%n",
                        timeout.toSeconds());
                boolean _ = Thread.ofPlatform().daemon().start(abandon).join(ABANDON_TIMEOUT);
            }
        } catch (InterruptedException _) {
            // The process exits.
        }
    }

    private boolean awaitClosed() throws InterruptedException {
        long deadline = System.nanoTime() + timeout.toNanos();
        boolean isRepeatFatal = false;
        for (Duration wait = STOP_TIMEOUT; !await(closed, wait); wait = POLL_INTERVAL) {
            long leftSeconds = Math.ceilDiv(deadline - System.nanoTime(), TimeUnit.SECONDS.toNanos(1));
            if (leftSeconds <= 0) {
                return false;
            }
            if (!isRepeatFatal && PROTECTED_SECTIONS.get() == 0) {
                isRepeatFatal = true;
                Signals.restoreDefault(Signals.HUP, Signals.INT, Signals.TERM);
                System.err.printf(
                        "lockstep: interrupted; waiting up to %d s for I/O and clean-up. Repeat the signal to exit now%n",
                        leftSeconds);
            }
        }
        return true;
    }

    private static boolean await(CountDownLatch latch, Duration time) throws InterruptedException {
        return latch.await(time.toNanos(), TimeUnit.NANOSECONDS);
    }

    @Override
    public void close() {
        closed.countDown();
        try {
            boolean _ = Runtime.getRuntime().removeShutdownHook(hook);
        } catch (IllegalStateException _) {
            // A signal has started the shutdown.
        }
    }
}
