package dev.lockstep.block;

import java.io.Closeable;
import java.io.Flushable;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.concurrent.CopyOnWriteArraySet;
import java.util.concurrent.Semaphore;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;

/// The way in which every server stops.
///
/// The orderly stop, which completes the requests and then flushes and closes the disks, runs on a thread of its own.
/// While it lasts, each disk that is still open is also flushed once a second on another thread, so nothing that
/// hangs keeps a working disk from being flushed. A stop that makes no progress is reported as failed, and continues
/// in the background.
public final class Shutdown {
    /// How long a stop may make no progress. The default is three times the default I/O time-out.
    public static final Duration TIMEOUT = Duration.ofSeconds(Long.getLong("lockstep.stopTimeout", 30));

    private static final Duration FLUSH_INTERVAL = Duration.ofSeconds(1);

    /// The decrease of the kernel's dirty pages within a time-out that counts as progress.
    private static final long PROGRESS_KIB = 8 << 10;

    private final Set<String> running = new ConcurrentSkipListSet<>();
    private final Set<String> flushing = new ConcurrentSkipListSet<>();
    private final Set<String> failures = new CopyOnWriteArraySet<>();
    private final Semaphore ended = new Semaphore(0);

    /// Starts orderly stops, which do not wait for each other.
    ///
    /// @param stops by the name of what they stop
    public Shutdown(Map<String, ? extends Closeable> stops, ThreadFactory threads) {
        stops.forEach((name, stop) -> start(threads, running, name, stops.size() == 1 ? "" : name + ": ", stop));
    }

    /// Stops a server, and waits as [#await] does. It does not give up during [TableFlushes].
    public static void run(String name, Supplier<Map<String, Flushable>> disks, Closeable stop) throws IOException {
        if (Simulation.isActive()) {
            stop.close();
            return;
        }
        Thread.Builder threads = Thread.currentThread().isVirtual()
                ? Thread.ofVirtual()
                : Thread.ofPlatform().daemon();
        new Shutdown(Map.of(name, stop), threads.name("stop").factory())
                .await(TIMEOUT, disks, TableFlushes::areRunning);
    }

    /// Starts a task, unless one of that name is active.
    private void start(ThreadFactory threads, Set<String> active, String name, String errorPrefix, Closeable task) {
        if (!active.add(name)) {
            return;
        }
        Runnable reporting = () -> {
            try {
                task.close();
            } catch (IOException | RuntimeException | Error e) {
                report(errorPrefix, e);
            } finally {
                active.remove(name);
                ended.release();
            }
        };
        try {
            threads.newThread(reporting).start();
        } catch (OutOfMemoryError _) {
            // A process at its limit of threads must still flush its disks.
            reporting.run();
        }
    }

    private void report(String prefix, Throwable error) {
        Throwable cause = error instanceof UncheckedIOException ? error.getCause() : error;
        failures.add(prefix + (cause instanceof IOException ? cause.getMessage() : cause));
        for (Throwable other : error.getSuppressed()) {
            report(prefix, other);
        }
    }

    /// Whether every stop and every flush has ended.
    public boolean isComplete() {
        return running.isEmpty() && flushing.isEmpty();
    }

    /// Waits until all stops have ended, or there has been no progress for a time. Progress is the end of a stop, the
    /// closing of a disk, or write-back by the kernel. An interrupt does not end the wait.
    ///
    /// @param disks lists the open disks by name, without blocking. A disk that has closed since ignores its flush
    /// @param mustComplete whether giving up now would lose data
    /// @throws IOException if a stop or a flush has failed or has not ended
    public void await(Duration timeout, Supplier<Map<String, Flushable>> disks, BooleanSupplier mustComplete)
            throws IOException {
        long interval = Math.min(FLUSH_INTERVAL.toNanos(), timeout.toNanos());
        long idleNanos = 0;
        long dirtyKib = 0;
        int left = Integer.MAX_VALUE;
        while (idleNanos < timeout.toNanos() && !completesWithin(interval)) {
            Map<String, Flushable> open = running.isEmpty() ? Map.of() : disks.get();
            idleNanos += interval;
            if (running.size() + open.size() < left
                    || mustComplete.getAsBoolean()
                    || (idleNanos >= timeout.toNanos() && writebackKib() > 0 && dirtyKib() < dirtyKib - PROGRESS_KIB)) {
                left = running.size() + open.size();
                dirtyKib = dirtyKib();
                idleNanos = 0;
            }
            if (idleNanos < timeout.toNanos()) {
                open.forEach((name, disk) -> start(Thread.ofVirtual().factory(), flushing, name, "", disk::flush));
            }
        }
        if (!isComplete()) {
            flushing.forEach(name -> failures.add("cannot flush %s: no response".formatted(name)));
            failures.add(
                    "cannot stop %s cleanly: no progress for %d s, probably because the disk hangs; check the kernel's log. The next start recovers as after a crash"
                            .formatted(String.join(", ", running.isEmpty() ? flushing : running), timeout.toSeconds()));
        }
        if (!failures.isEmpty()) {
            throw new IOException(String.join("; ", failures));
        }
    }

    private boolean completesWithin(long nanos) {
        long end = System.nanoTime() + nanos;
        return Uninterruptible.await(() -> {
            while (!isComplete() && end - System.nanoTime() > 0) {
                boolean _ = ended.tryAcquire(end - System.nanoTime(), TimeUnit.NANOSECONDS);
            }
            return isComplete();
        });
    }

    /// A sync of many dirty pages is one long system call, whose progress only the kernel's counters show.
    private static long dirtyKib() {
        return memoryKib("Dirty:") + writebackKib();
    }

    private static long writebackKib() {
        return memoryKib("Writeback:");
    }

    private static long memoryKib(String field) {
        try {
            return Files.readAllLines(Path.of("/proc/meminfo")).stream()
                    .filter(line -> line.startsWith(field))
                    .mapToLong(line -> Long.parseLong(line.replaceAll("\\D", "")))
                    .sum();
        } catch (IOException _) {
            return 0;
        }
    }
}
