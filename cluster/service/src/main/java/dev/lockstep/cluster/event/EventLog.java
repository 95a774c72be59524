package dev.lockstep.cluster.event;

import dev.lockstep.block.file.FileErrors;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Notifier;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.Deque;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Semaphore;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The newest events that one host has recorded. Thread-safe.
///
/// They are kept in memory and copied to a file in the background, so a disk that is full, missing or hung delays no
/// caller, and loses no event while the service runs.
public final class EventLog implements AutoCloseable {
    /// The size of the events that are kept, which is about 20,000 of them. The file grows to twice that.
    static final int CHARS_MAX = 4 << 20;

    private static final Duration RETRY_DELAY = Duration.ofSeconds(5);

    /// How long a query or a stop waits for the disk.
    private static final Duration DISK_TIMEOUT = Duration.ofSeconds(2);

    /// Finds the files. It may block on the disk.
    public interface Location {
        /// Returns the file on each drive; none while the pool is missing. All are read, and the first is written.
        List<EventFile> find() throws IOException, InterruptedException;
    }

    private final String host;
    private final Location location;
    private final Loop loop = new Loop("events", this::run);
    private final Notifier saveEnded = new Notifier();

    /// Guards: events, chars, unsaved, hasDropped.
    private final Object lock = new Object();

    private final Deque<ClusterEvent> events = new ArrayDeque<>();
    private long chars;

    /// How many of the newest events the file lacks.
    private int unsaved;

    private boolean hasDropped;

    /// Admits one [#save] at a time. Guards: fileChars, paths.
    private final Semaphore saving = new Semaphore(1);

    /// The size of the events in the file; negative if its content is unknown.
    private long fileChars = -1;

    /// The files at the last save.
    private List<Path> paths = List.of();

    private volatile boolean stopped;
    private volatile boolean hasTried;

    /// Why the file lacks events, or has not been read; null if neither applies.
    private volatile @Nullable String fault = "its disk does not respond";

    /// Creates a log that does not use its file yet.
    public EventLog(String host, Location location) {
        this.host = host;
        this.location = location;
    }

    /// Reads the file and keeps it up to date, in the background.
    public void start() {
        loop.start();
    }

    /// Adds an event. It does not block.
    public void record(ClusterEvent event) {
        ClusterEvent own = event.reportedBy(host);
        synchronized (lock) {
            add(own);
            unsaved = Math.min(unsaved + 1, events.size());
        }
        if (fault == null) {
            loop.wake();
        }
    }

    /// The caller holds the lock.
    private void add(ClusterEvent event) {
        events.addLast(event);
        chars += event.chars();
        while (chars > CHARS_MAX) {
            chars -= events.removeFirst().chars();
            hasDropped = true;
        }
    }

    /// Returns all events, in the order in which they were recorded, and notes on those that may be missing.
    ///
    /// @param sinceMs the time from which the caller needs them
    public EventList list(long sinceMs) throws InterruptedException {
        boolean _ = saveEnded.await(() -> hasTried, DISK_TIMEOUT);
        List<String> notes = new ArrayList<>();
        Optional.ofNullable(fault)
                .ifPresent(it -> notes.add("%s cannot store its events, and may lack those before its last start: %s"
                        .formatted(host, it)));
        synchronized (lock) {
            ClusterEvent oldest = events.peekFirst();
            // After a restart, only the size shows that events were dropped.
            if (oldest != null && oldest.timeMs() > sinceMs && (hasDropped || chars > CHARS_MAX * 0.99)) {
                notes.add(
                        "%s has discarded its events before %s".formatted(host, Instant.ofEpochMilli(oldest.timeMs())));
            }
            return new EventList(List.copyOf(events), false, notes);
        }
    }

    private Duration run() throws IOException, InterruptedException {
        boolean failing = fault != null;
        if (!Task.onDisk(this::save).await()) {
            return RETRY_DELAY;
        }
        // An event that was recorded during the fault has not woken the loop.
        return failing ? Duration.ZERO : Loop.UNTIL_WOKEN;
    }

    /// Brings the file up to date, and returns whether that has succeeded.
    private boolean save() throws InterruptedException {
        saving.acquire();
        try {
            if (!stopped) {
                write(location.find());
                fault = null;
            }
            return !stopped;
        } catch (IOException e) {
            fileChars = -1;
            fault = FileErrors.reason(e);
            return false;
        } finally {
            saving.release();
            hasTried = true;
            saveEnded.signal();
        }
    }

    private void write(List<EventFile> files) throws IOException, InterruptedException {
        EventFile file = files.stream().findFirst().orElseThrow(() -> new IOException("its pool is missing"));
        List<Path> found = files.stream().map(EventFile::path).toList();
        if (!found.equals(paths)) {
            paths = found;
            fileChars = -1;
        }
        if (fileChars >= 0) {
            List<ClusterEvent> added = takeUnsaved();
            fileChars += chars(added);
            if (added.isEmpty() || (fileChars <= 2L * CHARS_MAX && file.append(added))) {
                return;
            }
        }
        List<ClusterEvent> stored = new ArrayList<>();
        for (EventFile each : fileChars < 0 ? files : List.<EventFile>of()) {
            stored.addAll(each.read());
        }
        if (files.size() > 1) {
            stored.sort(Comparator.comparingLong(ClusterEvent::timeMs));
        }
        List<ClusterEvent> all = merge(stored);
        file.replace(all);
        fileChars = chars(all);
    }

    private static long chars(List<ClusterEvent> some) {
        return some.stream().mapToLong(ClusterEvent::chars).sum();
    }

    private List<ClusterEvent> takeUnsaved() {
        synchronized (lock) {
            List<ClusterEvent> added =
                    events.reversed().stream().limit(unsaved).toList().reversed();
            unsaved = 0;
            return added;
        }
    }

    /// Puts the stored events before the others, and returns all, which then count as saved.
    private List<ClusterEvent> merge(List<ClusterEvent> stored) {
        synchronized (lock) {
            List<ClusterEvent> all =
                    Stream.concat(stored.stream(), events.stream()).distinct().toList();
            events.clear();
            chars = 0;
            all.forEach(this::add);
            unsaved = 0;
            return List.copyOf(events);
        }
    }

    /// Stops without storing further events. It waits a limited time for a write that has begun.
    public void crash() {
        stopped = true;
        loop.stop();
        try {
            boolean _ = saveEnded.await(() -> saving.availablePermits() > 0, DISK_TIMEOUT);
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }

    /// Stores the remaining events unless the disk hangs, and stops.
    @Override
    public void close() {
        try {
            boolean _ = Task.onDisk(this::save).join(DISK_TIMEOUT);
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
        crash();
    }
}
