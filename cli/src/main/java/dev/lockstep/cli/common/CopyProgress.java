package dev.lockstep.cli.common;

import java.io.IOException;
import java.io.PrintStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.function.LongSupplier;
import org.jspecify.annotations.Nullable;

/// Reports the progress of a copy: as a bar on standard error, or as `N/100` lines on a file descriptor.
public final class CopyProgress implements AutoCloseable {
    /// The value that selects a progress bar instead of a file descriptor.
    public static final String BAR = "bar";

    private static final int PERIOD_MILLIS = 200;
    private static final int WHOLE = 100;
    private static final int BAR_COLUMNS = 40;

    private final PrintStream output;
    private final boolean bar;
    private final LongSupplier doneBytes;
    private final long totalBytes;
    private final CountDownLatch ended = new CountDownLatch(1);
    private final Thread thread;
    private int reportedPercent = -1;

    private CopyProgress(PrintStream output, boolean bar, LongSupplier doneBytes, long total) {
        this.output = output;
        this.bar = bar;
        this.doneBytes = doneBytes;
        this.totalBytes = total;
        thread = Thread.ofVirtual().name("progress").start(this::reportPeriodically);
    }

    /// Starts reporting.
    ///
    /// @param where [#BAR], the number of an open descriptor, or null for no report
    /// @param total the number of bytes, or 0 if it is unknown
    public static @Nullable CopyProgress start(@Nullable String where, LongSupplier done, long total)
            throws IOException {
        if (where == null) {
            return null;
        }
        if (where.equals(BAR)) {
            return new CopyProgress(System.err, true, done, total);
        }
        PrintStream stream = new PrintStream(Files.newOutputStream(descriptor(where), StandardOpenOption.APPEND), true);
        return new CopyProgress(stream, false, done, total);
    }

    /// Validates the argument of `--progress` before the copy begins.
    public static void check(@Nullable String where) {
        if (where != null && !where.equals(BAR) && !(where.matches("[0-9]{1,9}") && Files.exists(descriptor(where)))) {
            throw new UsageError("--progress=%s is not an open file descriptor".formatted(where));
        }
    }

    private static Path descriptor(String number) {
        return Path.of("/proc/self/fd").resolve(number);
    }

    private void reportPeriodically() {
        try {
            do {
                report(totalBytes == 0 ? 0 : (int) (doneBytes.getAsLong() * WHOLE / totalBytes));
            } while (!ended.await(PERIOD_MILLIS, TimeUnit.MILLISECONDS));
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }

    private void report(int percent) {
        if (percent == reportedPercent) {
            return;
        }
        reportedPercent = percent;
        if (bar) {
            int columns = percent * BAR_COLUMNS / WHOLE;
            output.printf("\r%3d%% [%s%s]", percent, "*".repeat(columns), "-".repeat(BAR_COLUMNS - columns));
        } else {
            output.println(percent + "/" + WHOLE);
        }
        output.flush();
    }

    /// Reports 100 %.
    public void complete() throws InterruptedException {
        stop();
        report(WHOLE);
    }

    private void stop() throws InterruptedException {
        ended.countDown();
        thread.join();
    }

    /// Stops reporting.
    @Override
    public void close() {
        try {
            stop();
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
        if (bar) {
            output.println();
        } else {
            output.close();
        }
    }
}
