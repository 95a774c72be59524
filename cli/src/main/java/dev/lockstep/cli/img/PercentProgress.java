package dev.lockstep.cli.img;

import dev.lockstep.block.posix.Signals;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.function.LongSupplier;

/// Prints a command's progress as ` (12.34/100%)`, repeatedly on one line. If progress is not enabled,
/// SIGUSR1 prints it once on standard error.
final class PercentProgress implements AutoCloseable {
    private static final int PERIOD_MILLIS = 200;
    private static final double WHOLE = 100;

    private final boolean wanted;
    private final LongSupplier doneBytes;
    private final long totalBytes;
    private final CountDownLatch ended = new CountDownLatch(1);
    private final Thread thread;
    private boolean complete;

    /// Starts reporting.
    ///
    /// @param wanted whether progress is printed continuously
    PercentProgress(boolean wanted, LongSupplier doneBytes, long totalBytes) {
        this.wanted = wanted;
        this.doneBytes = doneBytes;
        this.totalBytes = totalBytes;
        thread = wanted
                ? Thread.ofVirtual().name("progress").start(this::printUntilDone)
                : Thread.ofPlatform().daemon().name("progress").start(this::reportOnSignal);
    }

    private void printUntilDone() {
        try {
            do {
                print(percent());
            } while (!ended.await(PERIOD_MILLIS, TimeUnit.MILLISECONDS));
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }

    /// The launcher blocks SIGUSR1 for commands that can report progress.
    private void reportOnSignal() {
        while (Signals.isBlocked(Signals.USR1)) {
            int _ = Signals.await(Signals.USR1);
            System.err.printf("    (%3.2f/100%%)%n", percent());
        }
    }

    private double percent() {
        return totalBytes == 0 ? 0 : WHOLE * doneBytes.getAsLong() / totalBytes;
    }

    private static void print(double percent) {
        System.out.printf("    (%3.2f/100%%)\r", percent);
        System.out.flush();
    }

    /// Reports completion.
    void complete() {
        complete = true;
    }

    @Override
    public void close() {
        if (!wanted) {
            return;
        }
        ended.countDown();
        try {
            thread.join();
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
        if (complete) {
            print(WHOLE);
        }
        System.out.println();
    }
}
