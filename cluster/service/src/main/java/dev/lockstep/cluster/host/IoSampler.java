package dev.lockstep.cluster.host;

import dev.lockstep.cluster.report.IoRates;
import dev.lockstep.nbd.RequestStatistics;
import dev.lockstep.nbd.RequestStatistics.Operation;
import dev.lockstep.runtime.Loop;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.LongSupplier;
import java.util.function.Predicate;
import java.util.function.Supplier;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Reads the request counters of this host's clients at each tick, and keeps the rates of the last day in memory.
///
/// A volume that has had requests on this host takes 16 KiB. Other volumes take nothing. Thread-safe.
public final class IoSampler implements AutoCloseable {
    static final int TICK_SECONDS = 2;

    /// The periods for which there is a history, in seconds.
    public static final List<Integer> SPANS = List.of(300, 3600, 86_400);

    /// The present rates are the mean of this many ticks.
    private static final int PRESENT_TICKS = 5;

    private static final long TICK_NANOS = Duration.ofSeconds(TICK_SECONDS).toNanos();
    private static final double NANOS_PER_SECOND = 1e9;
    private static final List<Operation> OPERATIONS = List.of(Operation.READ, Operation.WRITE, Operation.FLUSH);
    private static final double[] NO_REQUESTS = new double[RateSeries.VALUES];

    /// The history of one volume, or of all together.
    private static final class Track {
        /// One for each span.
        final List<RateSeries> series = SPANS.stream()
                .map(span -> new RateSeries(span / TICK_SECONDS / RateSeries.POINTS))
                .toList();

        /// The counters that `totals` was read from; null before the first sample.
        private @Nullable RequestStatistics source;

        private long[] totals = new long[RateSeries.VALUES];

        /// Returns a sample of the counters' growth since the last call.
        double[] read(RequestStatistics statistics, double seconds) {
            long[] before = statistics.equals(source) ? totals : new long[RateSeries.VALUES];
            source = statistics;
            totals = new long[RateSeries.VALUES];
            int next = 0;
            for (Operation operation : OPERATIONS) {
                RequestStatistics.Sums sums = statistics.sums(operation);
                totals[next++] = sums.done();
                totals[next++] = sums.bytes();
                totals[next++] = sums.nanos();
            }
            double[] rates = new double[RateSeries.VALUES];
            Arrays.setAll(rates, value -> (totals[value] - before[value]) / seconds);
            return rates;
        }

        /// Adds a sample to a range of ticks, which has more than one after a pause of the process.
        void add(long firstTick, long lastTick, double[] rates) {
            if (Arrays.equals(rates, NO_REQUESTS)) {
                return;
            }
            for (long tick = firstTick; tick <= lastTick; tick++) {
                for (RateSeries each : series) {
                    each.add(tick, rates);
                }
            }
        }
    }

    private final Supplier<Map<String, RequestStatistics>> counters;
    private final LongSupplier clock;
    private final long startNanos;
    private final Loop loop = new Loop("rates", this::sample);

    /// Guards the fields below.
    private final Object lock = new Object();

    private final Map<String, Track> volumes = new HashMap<>();
    private final Track all = new Track();
    private long lastTick = -1;
    private long lastNanos;

    /// @param counters supplies the counters of each volume that has had requests, by its ID. It does not block
    /// @param clock reads as `Time.nanos`
    public IoSampler(Supplier<Map<String, RequestStatistics>> counters, LongSupplier clock) {
        this.counters = counters;
        this.clock = clock;
        startNanos = clock.getAsLong();
        lastNanos = startNanos;
    }

    public void start() {
        loop.start();
    }

    /// Completes the ticks that have ended, and returns the time until the next one ends.
    Duration sample() {
        long now = clock.getAsLong();
        long tick = (now - startNanos) / TICK_NANOS - 1;
        Map<String, RequestStatistics> current = counters.get();
        synchronized (lock) {
            if (tick > lastTick) {
                double seconds = (now - lastNanos) / NANOS_PER_SECOND;
                volumes.keySet().retainAll(current.keySet());
                double[] sum = new double[RateSeries.VALUES];
                current.forEach((id, statistics) -> {
                    Track track = volumes.computeIfAbsent(id, _ -> new Track());
                    double[] rates = track.read(statistics, seconds);
                    track.add(lastTick + 1, tick, rates);
                    Arrays.setAll(sum, value -> sum[value] + rates[value]);
                });
                all.add(lastTick + 1, tick, sum);
                lastTick = tick;
                lastNanos = now;
            }
        }
        return Duration.ofNanos(TICK_NANOS - (now - startNanos) % TICK_NANOS);
    }

    /// Returns the mean rates of the last 10 s of the chosen volumes, by ID. Idle volumes are left out.
    public Map<String, IoRates> rates(Predicate<String> chosen) {
        Map<String, IoRates> rates = new HashMap<>();
        synchronized (lock) {
            volumes.forEach((id, track) -> {
                if (chosen.test(id)) {
                    rates.put(id, track.series.getFirst().recent(PRESENT_TICKS, lastTick));
                }
            });
        }
        rates.values().removeIf(IoRates.IDLE::equals);
        return rates;
    }

    /// Returns the rates of volumes together, oldest first, for as much of a span as this process has run.
    ///
    /// @param ids empty for all volumes
    /// @param span one of [#SPANS]
    public List<IoRates> history(List<String> ids, int span) {
        synchronized (lock) {
            // A track without requests gives the result its length.
            Stream<Track> tracks = ids.isEmpty()
                    ? Stream.of(all)
                    : Stream.concat(
                            Stream.of(new Track()),
                            ids.stream().map(volumes::get).filter(Objects::nonNull));
            return tracks.map(track -> track.series.get(SPANS.indexOf(span)).points(lastTick))
                    .reduce(List.of(), IoSampler::sum);
        }
    }

    /// Adds two histories that end at the same time.
    public static List<IoRates> sum(List<IoRates> one, List<IoRates> other) {
        if (one.size() < other.size()) {
            return sum(other, one);
        }
        int skipped = one.size() - other.size();
        return IntStream.range(0, one.size())
                .mapToObj(at -> at < skipped ? one.get(at) : one.get(at).plus(other.get(at - skipped)))
                .toList();
    }

    @Override
    public void close() {
        loop.close();
    }
}
