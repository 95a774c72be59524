package dev.lockstep.cluster.host;

import dev.lockstep.cluster.report.IoRates;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;

/// The recent I/O rates of a volume, as a ring of means over a fixed number of ticks. A tick that is never added
/// counts as idle, so an idle volume causes no work. Not thread-safe.
///
/// A sample has three values for each of read, write and flush: requests, bytes and nanoseconds of latency, each per
/// second. Unlike latencies, these can be added.
public final class RateSeries {
    public static final int POINTS = 150;
    static final int VALUES = 9;

    private static final double NANOS_PER_MILLI = 1e6;

    private final int ticksPerPoint;
    private final float[] sums = new float[POINTS * VALUES];

    /// The number of the newest point in the ring.
    private long newest = -1;

    RateSeries(int ticksPerPoint) {
        this.ticksPerPoint = ticksPerPoint;
    }

    /// Adds a sample to a tick. Ticks count from 0, and never decrease.
    void add(long tick, double[] sample) {
        long point = tick / ticksPerPoint;
        for (long stale = Math.max(newest + 1, point - POINTS + 1); stale <= point; stale++) {
            Arrays.fill(sums, offset(stale), offset(stale) + VALUES, 0);
        }
        newest = point;
        for (int value = 0; value < VALUES; value++) {
            sums[offset(point) + value] += (float) sample[value];
        }
    }

    private static int offset(long point) {
        return (int) (point % POINTS) * VALUES;
    }

    /// Returns the points up to a tick, oldest first. The last one may cover fewer ticks.
    List<IoRates> points(long lastTick) {
        List<IoRates> points = new ArrayList<>();
        long last = Math.floorDiv(lastTick, ticksPerPoint);
        for (long point = Math.max(0, last - POINTS + 1); point <= last; point++) {
            points.add(mean(point, point, lastTick));
        }
        return points;
    }

    /// Returns the mean of the last points up to a tick.
    IoRates recent(int count, long lastTick) {
        long last = Math.floorDiv(lastTick, ticksPerPoint);
        return mean(Math.max(0, last - count + 1), last, lastTick);
    }

    private IoRates mean(long first, long last, long lastTick) {
        if (first > newest) {
            return IoRates.IDLE;
        }
        long ticks = Math.min(lastTick + 1, (last + 1) * ticksPerPoint) - first * ticksPerPoint;
        double[] mean = new double[VALUES];
        for (long point = first; point <= Math.min(last, newest); point++) {
            for (int value = 0; value < VALUES; value++) {
                mean[value] += (double) sums[offset(point) + value] / ticks;
            }
        }
        return new IoRates(
                rounded(mean[0]),
                Math.rint(mean[1]),
                latencyMs(mean[2], mean[0]),
                rounded(mean[3]),
                Math.rint(mean[4]),
                latencyMs(mean[5], mean[3]),
                rounded(mean[6]),
                latencyMs(mean[8], mean[6]));
    }

    private static double latencyMs(double nanos, double requests) {
        return requests == 0 ? 0 : rounded(nanos / requests / NANOS_PER_MILLI);
    }

    /// Keeps four decimals, which show one request in the longest point.
    private static double rounded(double value) {
        return Math.rint(value * 1e4) / 1e4;
    }
}
