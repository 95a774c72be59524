package dev.lockstep.cluster.volume;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.host.StatusSample;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.runtime.Deadline;
import java.io.IOException;
import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.function.Predicate;

/// Asks the hosts for the state of one volume, for the commands that wait for their effect. Thread-safe.
public record VolumeObserver(LocalHost host, StatusSource statuses) {
    private static final Duration POLL_INTERVAL = Duration.ofMillis(100);

    /// Derives a volume's status, with the notes of all layers. It may measure the space on hosts that have reported.
    public interface StatusSource {
        VolumeStatus of(ClusterView view, Map<String, HostReport> reports, VolumeRecord volume);
    }

    /// A volume's status, and the reports from which it was built, by host.
    public record Observation(VolumeStatus status, Map<String, HostReport> reports) {
        /// Returns why the volume cannot grow to a size; empty if no host has rejected that size.
        public Optional<String> rejection(long sizeBytes) {
            return HostReport.sizeRejection(reports, status.id(), sizeBytes);
        }
    }

    public Observation observe(ClusterView view, String name) throws IOException {
        VolumeRecord volume = view.volume(name);
        Map<String, HostReport> reports = HostCalls.reports(host, view, volume);
        return new Observation(statuses.of(host.withNewestRecords(view), reports, volume), reports);
    }

    /// Returns a volume's status after any brief pause; see [StatusSample].
    VolumeStatus status(String name) throws IOException, InterruptedException {
        StatusSample sample = StatusSample.take(host, name);
        return statuses.of(sample.view(), sample.reports(), sample.view().volume(name));
    }

    /// Returns a volume's status once it has noticed the hosts that have just died. It does not wait for a volume that
    /// cannot fail over by itself.
    public VolumeStatus awaitFailover(String name) throws IOException, InterruptedException {
        return await(name, it -> !isFailingOver(it), host.failoverTimeout()).status();
    }

    private boolean isFailingOver(Observation seen) {
        ClusterView view = host.view();
        Set<String> responding = seen.reports().keySet();
        VolumeRecord volume = view.catalog().volumes().get(seen.status().name());
        return view.isCurrent()
                && volume != null
                && view.membership(volume)
                        .filter(it -> it.inSync().stream()
                                        .filter(responding::contains)
                                        .count()
                                >= it.minimum())
                        .filter(it -> !responding.containsAll(it.inSync())
                                || !HostReport.hasWorkingPrimary(seen.reports(), view, volume)
                                || seen.status().inSync() < it.inSync().size())
                        .isPresent();
    }

    /// Returns the first observation that satisfies a condition, or else the last one.
    public Observation await(String name, Predicate<Observation> condition, Duration timeout)
            throws IOException, InterruptedException {
        Deadline deadline = Deadline.after(timeout);
        Observation seen = observe(host.view(), name);
        while (!condition.test(seen) && deadline.pause(POLL_INTERVAL)) {
            seen = observe(host.view(), name);
        }
        return seen;
    }
}
