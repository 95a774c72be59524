package dev.lockstep.scrub;

import dev.lockstep.scrub.ScrubRecord.Pass;
import java.io.IOException;
import java.time.Duration;
import java.time.InstantSource;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Scrubs one disk as [ScrubSchedule] decides, and keeps its [ScrubRecord]. Thread-safe.
///
/// It has no thread: the disk's owner calls [#advance] about once a second. No lock is held during a step, so a scrub
/// delays no command.
public final class Scrub {
    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.scrub");

    /// How much progress a crash can lose. A result, and a new difference, are stored at once.
    private static final Duration SAVE_INTERVAL = Duration.ofSeconds(30);

    private static final Duration RETRY_DELAY = Duration.ofSeconds(10);

    /// The copies that are compared.
    public interface Disk {
        /// Returns the subject of the log's messages.
        String name();

        /// Returns the stored record. It does not block.
        ScrubRecord load();

        void store(ScrubRecord record);

        /// Returns why the copies cannot be compared now, or null. It does not block.
        @Nullable
        String obstacle();

        /// Compares and repairs the copies from an offset on, for about a second at most. The offset may lie beyond
        /// the end of a disk that has shrunk.
        Step step(Pass pass, long dataBytesMax) throws IOException;

        /// Returns how many bytes are known to differ. It does not block.
        default long differingBytes(ScrubRecord record) {
            return record.differingBytes();
        }
    }

    /// The result of a step.
    ///
    /// @param pass the pass including this step
    /// @param dataBytes how much of each copy was read
    public record Step(Pass pass, long dataBytes, boolean isLast) {}

    private final Disk disk;
    private final InstantSource clock;

    /// A first scrub is due some time after this reading. The wall clock may be corrected after the start.
    private final long startNanos = System.nanoTime();

    /// Guards the changes of [#unsaved], and the calls of [Disk#store].
    private final ReentrantLock lock = new ReentrantLock();

    /// The record with the latest progress; null if it is stored.
    private volatile @Nullable ScrubRecord unsaved;

    private volatile @Nullable ScrubSettings settings;

    /// Why the last step has failed; null if it has not.
    private volatile @Nullable String failure;

    // Only the caller of `advance` uses these.
    private long nextStepNanos = startNanos;
    private long nextSaveNanos = startNanos;

    public Scrub(Disk disk, InstantSource clock) {
        this.disk = disk;
        this.clock = clock;
    }

    /// Sets the schedule. Until then the record is only reported.
    public void schedule(ScrubSettings settings) {
        this.settings = settings;
    }

    public boolean isEnabled() {
        ScrubSettings current = settings;
        return current != null && current.isEnabled();
    }

    private ScrubRecord record() {
        ScrubRecord latest = unsaved;
        return latest == null ? disk.load() : latest;
    }

    private long startMs(long nowMs) {
        return nowMs - Duration.ofNanos(System.nanoTime() - startNanos).toMillis();
    }

    /// Runs a step if one is due. One thread at a time may call it.
    public void advance() {
        ScrubSettings current = settings;
        long beganNanos = System.nanoTime();
        if (current == null || !current.isEnabled() || beganNanos - nextStepNanos < 0) {
            return;
        }
        ScrubRecord before = record();
        long nowMs = clock.millis();
        if (disk.obstacle() != null || ScrubSchedule.dueMs(current, before, startMs(nowMs), nowMs) > nowMs) {
            failure = null;
            save();
            return;
        }
        Duration pause = RETRY_DELAY;
        try {
            Step step = disk.step(before.current(), current.bytesPerSecond());
            failure = null;
            apply(before, step);
            pause = ScrubSchedule.pause(current, step.dataBytes, Duration.ofNanos(System.nanoTime() - beganNanos));
        } catch (IOException e) {
            if (failure == null && disk.obstacle() == null) {
                LOG.warn("{}: the scrub was interrupted, and continues later: {}", disk.name(), e.getMessage());
            }
            failure = "the last step has failed: " + e.getMessage();
        }
        nextStepNanos = System.nanoTime() + pause.toNanos();
    }

    private void apply(ScrubRecord before, Step step) {
        lock.lock();
        try {
            if (!record().equals(before)) {
                // A verification has completed meanwhile, or another primary has sent its record.
                return;
            } else if (step.isLast) {
                complete(step.pass);
                logResult(step.pass);
                return;
            }
            unsaved = new ScrubRecord(before.completedMs(), before.last(), step.pass);
            boolean isNewDifference = before.differingBytes() == 0 && step.pass.differingBytes() > 0;
            if (isNewDifference || System.nanoTime() - nextSaveNanos >= 0) {
                save();
                nextSaveNanos = System.nanoTime() + SAVE_INTERVAL.toNanos();
            }
        } finally {
            lock.unlock();
        }
    }

    /// Stores the result of a comparison of the whole disk, which ends the scrub that is under way.
    public void complete(Pass pass) {
        // A time of 0 stands for none.
        replace(new ScrubRecord(Math.max(1, clock.millis()), pass, Pass.NEW));
    }

    /// Logs what a scheduled scrub has found. A verification's command prints its own result.
    private void logResult(Pass pass) {
        long differing = disk.differingBytes(record());
        if (differing > 0 || pass.repairedBytes() > 0) {
            LOG.warn(
                    "{}: the scrub has repaired {} bytes, and {} still differ; check the drives",
                    disk.name(),
                    pass.repairedBytes(),
                    differing);
        }
    }

    /// Stores a record in place of the present one.
    public void replace(ScrubRecord record) {
        lock.lock();
        try {
            disk.store(record);
            unsaved = null;
        } finally {
            lock.unlock();
        }
    }

    /// Stores the latest progress.
    public void save() {
        lock.lock();
        try {
            ScrubRecord latest = unsaved;
            if (latest != null) {
                replace(latest);
            }
        } finally {
            lock.unlock();
        }
    }

    /// Returns the status. It does not block.
    public ScrubStatus status() {
        ScrubSettings current = settings;
        ScrubRecord record = record();
        long nowMs = clock.millis();
        boolean isFirst = record.completedMs() == 0;
        long sinceMs = isFirst ? startMs(nowMs) : record.completedMs();
        String obstacle = current == null
                ? "only a server that writes the disk scrubs it"
                : current.isEnabled() ? disk.obstacle() : "scrubbing is switched off";
        return new ScrubStatus(
                isFirst ? null : Duration.ofMillis(Math.max(0, nowMs - sinceMs)).toSeconds(),
                record.last().repairedBytes(),
                disk.differingBytes(record),
                record.current().endBytes(),
                current != null && obstacle == null && ScrubSchedule.isOverdue(current, sinceMs, nowMs),
                obstacle == null ? failure : obstacle);
    }
}
