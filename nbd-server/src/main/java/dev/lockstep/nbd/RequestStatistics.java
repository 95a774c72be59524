package dev.lockstep.nbd;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.EnumMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLongArray;
import java.util.concurrent.atomic.LongAdder;
import java.util.function.LongConsumer;
import org.jspecify.annotations.Nullable;

/// Request counts and latencies of one export. Thread-safe; totals that are read while requests complete may differ
/// from each other by one request.
public final class RequestStatistics {
    /// The kinds of request that are counted.
    public enum Operation {
        /// Reads, including cache requests.
        READ,
        /// Writes of bytes and of zeroes.
        WRITE,
        /// Discards.
        UNMAP,
        /// Flushes.
        FLUSH
    }

    /// The totals of one operation.
    ///
    /// @param done the number of successful requests
    /// @param bytes the bytes of successful requests
    /// @param nanos the summed latency of all executed requests
    /// @param failed the number of requests that the device failed
    /// @param invalid the number of requests that were rejected without being executed
    /// @param histogram the latency distribution; null unless enabled by [#measure]
    public record Sums(
            long done,
            long bytes,
            long nanos,
            long failed,
            long invalid,
            @Nullable Histogram histogram) {}

    /// A latency histogram.
    ///
    /// @param boundaries in nanoseconds, ascending
    /// @param bins one more than the boundaries; the first counts latencies below the first boundary, and the last
    ///     those at or above the last
    public record Histogram(List<Long> boundaries, List<Long> bins) {}

    /// A request that failed with an I/O error or for lack of space.
    ///
    /// @param offset where the request began, in bytes
    /// @param length of the request, in bytes
    public record DiskError(String message, long offset, long length) {}

    private final Map<Operation, Counter> counters = new EnumMap<>(Operation.class);
    private final List<LongConsumer> oddLengthListeners = new CopyOnWriteArrayList<>();
    private volatile long lastNanos;
    private volatile long flushProgressNanos;

    /// Creates statistics with all counters at zero.
    public RequestStatistics() {
        for (Operation operation : Operation.values()) {
            counters.put(operation, new Counter());
        }
    }

    /// Changes the number of requests that wait for the disk.
    public void addPending(Operation operation, int requests) {
        Counter counter = counter(operation);
        if (operation == Operation.FLUSH && (requests < 0 || counter.pending.get() == 0)) {
            flushProgressNanos = System.nanoTime();
        }
        counter.pending.addAndGet(requests);
    }

    /// Returns for how long flushes have been waiting without one of them ending; 0 if none waits.
    public long flushStallNanos() {
        return hasPending(Operation.FLUSH) ? System.nanoTime() - flushProgressNanos : 0;
    }

    /// Returns whether a request waits for the disk.
    public boolean hasPending(Operation operation) {
        return counter(operation).pending.get() > 0;
    }

    /// Returns the modifiable list of listeners for each odd number of bytes that [#done] counts. They must not block.
    public List<LongConsumer> oddLengthListeners() {
        return oddLengthListeners;
    }

    /// Counts successful requests.
    ///
    /// @param bytes the total of all requests
    /// @param nanos the latency of each request
    public void done(Operation operation, long requests, long bytes, long nanos) {
        Counter counter = counter(operation);
        counter.done.add(requests);
        counter.bytes.add(bytes);
        if ((bytes & 1) != 0) {
            oddLengthListeners.forEach(listener -> listener.accept(bytes));
        }
        counter.took(requests, nanos);
        if (counter.diskError != null) {
            counter.diskError = null;
        }
        lastNanos = System.nanoTime();
    }

    /// Adds a request that the device failed.
    public void failed(Operation operation, long nanos) {
        Counter counter = counter(operation);
        counter.failed.increment();
        counter.took(1, nanos);
        lastNanos = System.nanoTime();
    }

    /// Records an error of the disk, or with null that the disk works again. The next successful
    /// request of the same operation also clears the error.
    public void setDiskError(Operation operation, @Nullable DiskError error) {
        counter(operation).diskError = error;
    }

    /// Returns the last disk error of an operation, or null if a request has succeeded since.
    public @Nullable DiskError diskError(Operation operation) {
        return counter(operation).diskError;
    }

    /// Counts a request that was rejected without being executed.
    public void refused(Operation operation) {
        counter(operation).invalid.increment();
    }

    /// Returns the totals of one operation.
    public Sums sums(Operation operation) {
        return counter(operation).sums();
    }

    /// Returns the time since the last request completed, or -1 if there was none.
    public long idleNanos() {
        long last = lastNanos;
        return last == 0 ? -1 : System.nanoTime() - last;
    }

    /// Starts a new latency histogram, or disables it.
    ///
    /// @param boundaries ascending, in nanoseconds; empty for no histogram
    /// @throws IllegalArgumentException if the boundaries are not ascending
    public void measure(Operation operation, List<Long> boundaries) {
        for (int index = 0; index < boundaries.size(); index++) {
            if (boundaries.get(index) <= (index == 0 ? 0 : boundaries.get(index - 1))) {
                throw new IllegalArgumentException(
                        "histogram boundaries must be positive and ascending: " + boundaries);
            }
        }
        counter(operation).bins = boundaries.isEmpty() ? null : new Bins(boundaries);
    }

    private Counter counter(Operation operation) {
        return Objects.requireNonNull(counters.get(operation));
    }

    private static final class Counter {
        private final AtomicInteger pending = new AtomicInteger();
        private final LongAdder done = new LongAdder();
        private final LongAdder bytes = new LongAdder();
        private final LongAdder nanos = new LongAdder();
        private final LongAdder failed = new LongAdder();
        private final LongAdder invalid = new LongAdder();
        private volatile @Nullable Bins bins;
        private volatile @Nullable DiskError diskError;

        private void took(long requests, long each) {
            nanos.add(requests * each);
            Bins sorted = bins;
            if (sorted != null) {
                sorted.add(requests, each);
            }
        }

        private Sums sums() {
            Bins sorted = bins;
            return new Sums(
                    done.sum(),
                    bytes.sum(),
                    nanos.sum(),
                    failed.sum(),
                    invalid.sum(),
                    sorted == null ? null : sorted.histogram());
        }
    }

    private static final class Bins {
        private final long[] boundaries;
        private final AtomicLongArray counts;

        private Bins(List<Long> boundaries) {
            this.boundaries = boundaries.stream().mapToLong(Long::longValue).toArray();
            this.counts = new AtomicLongArray(boundaries.size() + 1);
        }

        private void add(long requests, long nanos) {
            int found = Arrays.binarySearch(boundaries, nanos);
            long _ = counts.addAndGet(found < 0 ? -found - 1 : found + 1, requests);
        }

        private Histogram histogram() {
            List<Long> bins = new ArrayList<>();
            for (int index = 0; index < counts.length(); index++) {
                bins.add(counts.get(index));
            }
            return new Histogram(Arrays.stream(boundaries).boxed().toList(), bins);
        }
    }
}
