package dev.lockstep.metrics;

import io.prometheus.metrics.model.snapshots.ClassicHistogramBuckets;
import io.prometheus.metrics.model.snapshots.CounterSnapshot;
import io.prometheus.metrics.model.snapshots.CounterSnapshot.CounterDataPointSnapshot;
import io.prometheus.metrics.model.snapshots.GaugeSnapshot;
import io.prometheus.metrics.model.snapshots.GaugeSnapshot.GaugeDataPointSnapshot;
import io.prometheus.metrics.model.snapshots.HistogramSnapshot;
import io.prometheus.metrics.model.snapshots.HistogramSnapshot.HistogramDataPointSnapshot;
import io.prometheus.metrics.model.snapshots.Labels;
import io.prometheus.metrics.model.snapshots.MetricSnapshots;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Properties;
import java.util.Set;
import java.util.TreeMap;
import tools.jackson.databind.JsonNode;

/// Collects the samples of one scrape into metric families. Not thread-safe.
///
/// A series must be unique, or the whole scrape fails. Of two samples with the same name and
/// labels, the second is therefore dropped.
final class Families {
    /// JSON keys whose text value is exported as a label.
    private static final Set<String> STATES =
            Set.of("state", "status", "role", "mode", "disk", "connection", "arbiter", "result", "health");

    private static final String MILLIS = "_ms";
    private static final double MILLIS_PER_SECOND = 1000;
    private static final Properties GAUGE_HELP = loadHelp();

    private final Map<String, CounterSnapshot.Builder> counters = new TreeMap<>();
    private final Map<String, GaugeSnapshot.Builder> gauges = new TreeMap<>();
    private final Map<String, HistogramSnapshot.Builder> histograms = new TreeMap<>();
    private final Set<Series> seen = new HashSet<>();
    private final Map<String, String> snakeCased = new HashMap<>();

    private record Series(String name, Labels labels) {}

    void counter(String name, String help, Labels labels, double value) {
        if (seen.add(new Series(name, labels))) {
            counters.computeIfAbsent(
                            name, _ -> CounterSnapshot.builder().name(name).help(help))
                    .dataPoint(CounterDataPointSnapshot.builder()
                            .labels(labels)
                            .value(value)
                            .build());
        }
    }

    void histogram(String name, String help, Labels labels, ClassicHistogramBuckets buckets) {
        if (seen.add(new Series(name, labels))) {
            histograms
                    .computeIfAbsent(
                            name, _ -> HistogramSnapshot.builder().name(name).help(help))
                    .dataPoint(HistogramDataPointSnapshot.builder()
                            .labels(labels)
                            .classicHistogramBuckets(buckets)
                            .build());
        }
    }

    /// Adds a gauge for each number, Boolean and state in a JSON object. For example,
    /// `peer.lastHeardMs` becomes `PREFIX_peer_last_heard_seconds`. A state becomes a label of a
    /// gauge with the value 1.
    void gauges(String prefix, Labels labels, JsonNode object) {
        object.properties().forEach(member -> {
            String key = snakeCased.computeIfAbsent(member.getKey(), Families::snakeCase);
            String name = prefix + "_" + key;
            JsonNode value = member.getValue();
            if (value.isObject()) {
                gauges(name, labels, value);
            } else if (value.isBoolean()) {
                gauge(name, labels, value.booleanValue() ? 1 : 0);
            } else if (value.isNumber() && name.endsWith(MILLIS)) {
                String seconds = name.substring(0, name.length() - MILLIS.length()) + "_seconds";
                gauge(seconds, labels, value.doubleValue() / MILLIS_PER_SECOND);
            } else if (value.isNumber()) {
                gauge(name, labels, value.doubleValue());
            } else if (STATES.contains(key) && value.isString()) {
                gauge(name, labels.add(key, value.asString()), 1);
            }
        });
    }

    /// Adds a gauge. Its help text is in `gauges.properties`.
    void gauge(String name, Labels labels, double value) {
        if (seen.add(new Series(name, labels))) {
            gauges.computeIfAbsent(
                            name,
                            _ -> GaugeSnapshot.builder()
                                    .name(name)
                                    .help(GAUGE_HELP.getProperty(name, "The status field of the same name.")))
                    .dataPoint(GaugeDataPointSnapshot.builder()
                            .labels(labels)
                            .value(value)
                            .build());
        }
    }

    MetricSnapshots all() {
        MetricSnapshots.Builder all = MetricSnapshots.builder();
        counters.values().forEach(family -> all.metricSnapshot(family.build()));
        gauges.values().forEach(family -> all.metricSnapshot(family.build()));
        histograms.values().forEach(family -> all.metricSnapshot(family.build()));
        return all.build();
    }

    private static String snakeCase(String name) {
        return name.replaceAll("([a-z])([A-Z])", "$1_$2").replace('-', '_').toLowerCase(Locale.ROOT);
    }

    private static Properties loadHelp() {
        try (InputStream file = Objects.requireNonNull(Families.class.getResourceAsStream("gauges.properties"))) {
            Properties help = new Properties();
            help.load(file);
            return help;
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
