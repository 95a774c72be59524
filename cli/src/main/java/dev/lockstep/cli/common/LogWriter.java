package dev.lockstep.cli.common;

import java.time.Duration;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Consumer;

/// Writes log entries on a thread of its own, so that a log file on a hung disk does not stop the threads that log.
///
/// A caller waits briefly for its entry, so that normally nothing is pending when the process ends. While the log is
/// blocked, entries are queued without a wait, and dropped when the queue is full. Thread-safe.
final class LogWriter implements Consumer<String> {
    static final int QUEUED_MAX = 4096;

    private record Entry(String text, CountDownLatch written) {}

    private final BlockingQueue<Entry> queue = new ArrayBlockingQueue<>(QUEUED_MAX);
    private final AtomicLong dropped = new AtomicLong();
    private final Consumer<String> log;
    private final Duration timeout;

    /// Whether a wait has timed out since the last entry was written.
    private volatile boolean blocked;

    /// @param timeout how long a caller waits for its entry
    LogWriter(Consumer<String> log, Duration timeout) {
        this.log = log;
        this.timeout = timeout;
        Thread.ofPlatform().daemon().name("lockstep-log").start(this::writeEntries);
    }

    @Override
    public void accept(String text) {
        Entry entry = new Entry(text, new CountDownLatch(1));
        try {
            if (!queue.offer(entry)) {
                dropped.incrementAndGet();
            } else if (!blocked && !entry.written().await(timeout.toNanos(), TimeUnit.NANOSECONDS)) {
                blocked = true;
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }

    private void writeEntries() {
        try {
            while (true) {
                Entry entry = queue.take();
                log.accept(entry.text());
                blocked = false;
                entry.written().countDown();
                long lost = queue.isEmpty() ? dropped.getAndSet(0) : 0;
                if (lost > 0) {
                    log.accept("%d log entries were dropped because standard error was blocked\n".formatted(lost));
                }
            }
        } catch (InterruptedException _) {
            // The process is ending.
        }
    }
}
