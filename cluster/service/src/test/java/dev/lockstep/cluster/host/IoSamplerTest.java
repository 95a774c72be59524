package dev.lockstep.cluster.host;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cluster.report.IoRates;
import dev.lockstep.nbd.RequestStatistics;
import dev.lockstep.nbd.RequestStatistics.Operation;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

class IoSamplerTest {
    private final Map<String, RequestStatistics> counters = new HashMap<>();
    private Duration now = Duration.ofDays(3);
    private final IoSampler sampler = new IoSampler(() -> counters, () -> now.toNanos());

    /// Writes 4 KiB blocks at a rate, with a latency.
    private void write(String id, int iops, int seconds, int millis) {
        counters.computeIfAbsent(id, _ -> new RequestStatistics())
                .done(Operation.WRITE, (long) iops * seconds, 4096L * iops * seconds, millis * 1_000_000L);
    }

    private void pass(int seconds) {
        now = now.plusSeconds(seconds);
        Duration _ = sampler.sample();
    }

    private List<Double> iops(int span, String... ids) {
        return sampler.history(List.of(ids), span).stream()
                .map(IoRates::writeIops)
                .toList();
    }

    @Test
    void volumes_add_up_and_their_latencies_are_weighted() {
        write("a", 300, 2, 1);
        write("b", 100, 2, 5);
        pass(2);
        List<IoRates> both = List.of(new IoRates(0, 0, 0, 400, 400 * 4096, 2, 0, 0));
        assertEquals(both, sampler.history(List.of(), 300));
        assertEquals(both, sampler.history(List.of("a", "b", "unused"), 86_400));
        assertEquals(Map.of("b", new IoRates(0, 0, 0, 100, 100 * 4096, 5, 0, 0)), sampler.rates("b"::equals));
    }

    @Test
    void the_present_rate_is_the_mean_of_ten_seconds_and_ends_with_the_requests() {
        pass(60);
        write("a", 100, 2, 1);
        pass(2);
        assertEquals(
                20, sampler.rates(_ -> true).getOrDefault("a", IoRates.IDLE).writeIops());
        pass(10);
        assertEquals(Map.of(), sampler.rates(_ -> true));
    }

    @Test
    void a_late_sample_and_new_counters_cause_no_spike() {
        write("a", 100, 7, 1);
        pass(7);
        counters.clear();
        write("a", 50, 1, 1);
        pass(1);
        assertEquals(List.of(100.0, 100.0, 100.0, 50.0), iops(300, "a"));
    }

    @Test
    void old_requests_leave_the_short_history_and_stay_in_the_long_one() {
        write("a", 100, 24, 1);
        pass(24);
        pass(576);
        write("a", 12, 2, 1);
        pass(2);
        List<Double> recent = iops(300, "a");
        assertEquals(RateSeries.POINTS, recent.size());
        assertEquals(12, recent.getLast());
        assertTrue(recent.subList(0, RateSeries.POINTS - 1).stream().allMatch(it -> it == 0), recent::toString);
        List<Double> hour = iops(3600, "a");
        assertEquals(List.of(100.0, 0.0, 12.0), List.of(hour.getFirst(), hour.get(1), hour.getLast()));
    }

    @Test
    void the_history_of_a_host_that_started_later_is_added_at_the_end() {
        IoRates one = new IoRates(1, 0, 0, 0, 0, 0, 0, 0);
        assertEquals(List.of(one, one.plus(one)), IoSampler.sum(List.of(one), List.of(one, one)));
    }
}
