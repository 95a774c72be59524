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

/// Reports the progress of a copy or a comparison from a thread of its own.
public final class CopyProgress implements AutoCloseable {
    /// The value that selects a progress bar instead of a file descriptor.
    public static final String BAR = "bar";

    /// The form of the reports.
    public enum Style {
        NONE,
        BAR,
        /// Lines of the form `N/100`, on a stream that is closed at the end.
        LINES,
        /// ` (12.34/100%)`, repeatedly on one line.
        QEMU
    }

    private static final int PERIOD_MILLIS = 200;
    private static final double WHOLE = 100;
    private static final int BAR_COLUMNS = 40;

    private final PrintStream output;
    private final Style style;
    private final LongSupplier doneBytes;
    private final long totalBytes;
    private final CountDownLatch ended = new CountDownLatch(1);
    private final @Nullable Thread thread;
    private String reported = "";
    private boolean isComplete;

    /// Starts reporting.
    ///
    /// @param totalBytes 0 if it is unknown
    public CopyProgress(PrintStream output, Style style, LongSupplier doneBytes, long totalBytes) {
        this.output = output;
        this.style = style;
        this.doneBytes = doneBytes;
        this.totalBytes = totalBytes;
        thread =
                style == Style.NONE ? null : Thread.ofVirtual().name("progress").start(this::reportPeriodically);
    }

    /// Starts reporting as `--progress` asks.
    ///
    /// @param where [#BAR], the number of an open descriptor, or null for no report
    public static CopyProgress start(@Nullable String where, LongSupplier done, long total) throws IOException {
        if (where == null || where.equals(BAR)) {
            return new CopyProgress(System.err, where == null ? Style.NONE : Style.BAR, done, total);
        }
        PrintStream stream = new PrintStream(Files.newOutputStream(descriptor(where), StandardOpenOption.APPEND), true);
        return new CopyProgress(stream, Style.LINES, done, total);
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

    public double percent() {
        return totalBytes == 0 ? 0 : WHOLE * doneBytes.getAsLong() / totalBytes;
    }

    private void reportPeriodically() {
        try {
            do {
                report(percent());
            } while (!ended.await(PERIOD_MILLIS, TimeUnit.MILLISECONDS));
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }

    private void report(double percent) {
        int columns = (int) (percent * BAR_COLUMNS / WHOLE);
        String text = switch (style) {
            case NONE -> "";
            case BAR ->
                "\r%3d%% [%s%s]".formatted((int) percent, "*".repeat(columns), "-".repeat(BAR_COLUMNS - columns));
            case LINES -> (int) percent + "/100\n";
            case QEMU -> "    (%3.2f/100%%)\r".formatted(percent);
        };
        if (!text.equals(reported)) {
            reported = text;
            output.print(text);
            output.flush();
        }
    }

    /// Makes the last report 100 %.
    public void complete() {
        isComplete = true;
    }

    /// Stops reporting.
    @Override
    public void close() {
        if (thread == null) {
            return;
        }
        ended.countDown();
        try {
            thread.join();
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
        if (isComplete) {
            report(WHOLE);
        }
        if (style == Style.LINES) {
            output.close();
        } else {
            output.println();
        }
    }
}
