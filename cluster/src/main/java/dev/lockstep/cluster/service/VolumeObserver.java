package dev.lockstep.cluster.service;

import dev.lockstep.cluster.VolumeStatus;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import java.io.IOException;
import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.function.Predicate;

/// Asks the hosts for the state of one volume, for the commands that wait for their effect. Thread-safe.
record VolumeObserver(LocalHost host, Peers peers) {
    private static final Duration POLL_INTERVAL = Duration.ofMillis(100);

    /// A volume's status, and the reports from which it was built, by host.
    record Observation(VolumeStatus status, Map<String, HostReport> reports) {
        /// Returns why the volume cannot grow to a size; empty if no host has rejected that size.
        Optional<String> rejection(long sizeBytes) {
            return HostReport.sizeRejection(reports, status.id(), sizeBytes);
        }
    }

    Observation observe(ClusterView view, String name) throws IOException {
        VolumeRecord volume = VolumeCommands.find(view, name);
        Map<String, HostReport> reports = peers.reports(view, volume);
        StatusBuilder builder = new StatusBuilder(
                host.withNewestRecords(view), reports, host.config().export());
        return new Observation(builder.volume(volume), reports);
    }

    /// Returns the first observation that satisfies a condition, or else the last one.
    Observation await(String name, Predicate<Observation> condition, Duration timeout)
            throws IOException, InterruptedException {
        long deadline = System.nanoTime() + timeout.toNanos();
        Observation seen = observe(host.store().view(), name);
        while (!condition.test(seen) && System.nanoTime() - deadline < 0) {
            Thread.sleep(POLL_INTERVAL);
            seen = observe(host.store().view(), name);
        }
        return seen;
    }
}
