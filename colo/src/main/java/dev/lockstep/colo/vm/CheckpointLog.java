package dev.lockstep.colo.vm;

import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.function.ToLongFunction;
import org.jspecify.annotations.Nullable;

/// The recent checkpoints of a guest, for the status. Thread-safe.
final class CheckpointLog {
    /// The number of checkpoints that the averages cover.
    private static final int WINDOW = 32;

    /// One checkpoint.
    ///
    /// @param pause how long the guest was stopped
    /// @param storageWait the part of the pause in which the memory waited for the checkpoint of the disks
    /// @param bytes the size of the dirty pages and the device state
    record Sample(Duration pause, Duration storageWait, long bytes) {}

    private record Entry(long nanos, Sample sample) {}

    /// Guarded by `this`, as is [#count].
    private final Deque<Entry> recent = new ArrayDeque<>();

    private long count;

    synchronized void add(Sample sample) {
        count++;
        recent.addLast(new Entry(System.nanoTime(), sample));
        if (recent.size() > WINDOW) {
            recent.removeFirst();
        }
    }

    /// Forgets the recent checkpoints, because their stream has ended.
    synchronized void reset() {
        recent.clear();
    }

    /// Returns the averages; null if there is no recent checkpoint.
    synchronized VmStatus.@Nullable Checkpoints summary() {
        if (recent.isEmpty()) {
            return null;
        }
        long spanNanos = recent.getLast().nanos() - recent.getFirst().nanos();
        return new VmStatus.Checkpoints(
                count,
                spanNanos == 0 ? 0 : Math.round((recent.size() - 1) * 1e11 / spanNanos) / 100.0,
                millis(mean(sample -> sample.pause().toNanos())),
                millis(mean(sample -> sample.storageWait().toNanos())),
                mean(Sample::bytes));
    }

    private long mean(ToLongFunction<Sample> value) {
        return recent.stream().map(Entry::sample).mapToLong(value).sum() / recent.size();
    }

    /// Converts nanoseconds to milliseconds with three decimals.
    static double millis(long nanos) {
        return Math.round(nanos / 1e3) / 1e3;
    }
}
