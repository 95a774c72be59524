package dev.lockstep.repagent.hub;

import dev.lockstep.block.journal.StartPoint;
import java.time.Instant;
import java.util.Arrays;
import java.util.List;
import java.util.LongSummaryStatistics;

/// A summary of a machine's recovery points whose size does not depend on their number. Times are
/// milliseconds since 1970, by the agent's clock.
///
/// @param fromMs the start of the first bucket in milliseconds since 1970, which is the time of the oldest recovery
/// point
/// @param toMs the end of the last bucket, which is now or just after
/// @param bucketMs the length of each bucket, at least one second
/// @param counts the number of recovery points in each bucket; empty if there are none
/// @param named the newest 100 named recovery points, oldest first
record Timeline(String name, long fromMs, long toMs, long bucketMs, List<Integer> counts, List<Named> named) {
    static final int BUCKETS_MAX = 10_000;
    private static final int NAMED_MAX = 100;
    private static final long BUCKET_MILLIS_MIN = 1000;

    record Named(String name, long timeMs, boolean quiesced) {}

    /// Summarises recovery points in at most `buckets` buckets.
    static Timeline of(String machine, List<StartPoint> points, Instant now, int buckets) {
        if (points.isEmpty()) {
            return new Timeline(
                    machine, now.toEpochMilli(), now.toEpochMilli(), BUCKET_MILLIS_MIN, List.of(), List.of());
        }
        // The agent's clock may have been set back, or be ahead of the hub's.
        LongSummaryStatistics times =
                points.stream().mapToLong(point -> point.time().toEpochMilli()).summaryStatistics();
        long from = times.getMin();
        long span = Math.max(now.toEpochMilli(), times.getMax()) - from + 1;
        long bucket = Math.max(BUCKET_MILLIS_MIN, Math.ceilDiv(span, buckets));
        int[] counts = new int[(int) Math.ceilDiv(span, bucket)];
        points.forEach(point -> counts[(int) ((point.time().toEpochMilli() - from) / bucket)]++);
        List<Named> named = points.stream()
                .filter(point -> !point.name().isEmpty())
                .map(point -> new Named(point.name(), point.time().toEpochMilli(), point.quiesced()))
                .toList();
        return new Timeline(
                machine,
                from,
                from + counts.length * bucket,
                bucket,
                Arrays.stream(counts).boxed().toList(),
                named.subList(Math.max(0, named.size() - NAMED_MAX), named.size()));
    }
}
