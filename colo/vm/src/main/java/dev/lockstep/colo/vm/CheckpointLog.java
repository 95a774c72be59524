package dev.lockstep.colo.vm;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.ToLongFunction;
import java.util.stream.Stream;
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

    /// The recent checkpoints, oldest first. The list is immutable.
    private final AtomicReference<List<Entry>> window = new AtomicReference<>(List.of());

    private final AtomicLong count = new AtomicLong();

    void add(Sample sample) {
        Entry entry = new Entry(System.nanoTime(), sample);
        count.incrementAndGet();
        window.updateAndGet(recent -> Stream.concat(
                        recent.stream().skip(recent.size() < WINDOW ? 0 : 1), Stream.of(entry))
                .toList());
    }

    /// Forgets the recent checkpoints, because their stream has ended.
    void reset() {
        window.set(List.of());
    }

    /// Returns the averages; null if there is no recent checkpoint.
    VmStatus.@Nullable Checkpoints summary() {
        List<Entry> recent = window.get();
        if (recent.isEmpty()) {
            return null;
        }
        long spanNanos = recent.getLast().nanos() - recent.getFirst().nanos();
        return new VmStatus.Checkpoints(
                count.get(),
                spanNanos == 0 ? 0 : Math.round((recent.size() - 1) * 1e11 / spanNanos) / 100.0,
                millis(mean(recent, sample -> sample.pause().toNanos())),
                millis(mean(recent, sample -> sample.storageWait().toNanos())),
                mean(recent, Sample::bytes));
    }

    private static long mean(List<Entry> recent, ToLongFunction<Sample> value) {
        return recent.stream().map(Entry::sample).mapToLong(value).sum() / recent.size();
    }

    /// Converts nanoseconds to milliseconds with three decimals.
    static double millis(long nanos) {
        return Math.round(nanos / 1e3) / 1e3;
    }
}
