package dev.lockstep.cluster.host;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.colo.runtime.Deadline;
import java.time.Duration;
import java.util.Map;
import java.util.function.Function;

/// The view and the hosts' reports from which a status is built.
///
/// A switchover or the removal of a replica pauses a volume briefly, and the hosts report at different instants. A
/// sample that meets such a change is taken again, so that the status does not report it as an outage.
///
/// @hidden
public record StatusSample(ClusterView view, Map<String, HostReport> reports) {
    /// A longer pause is reported.
    private static final Duration PAUSE_MAX = Duration.ofSeconds(2);

    private static final Duration INTERVAL = Duration.ofMillis(250);

    /// Samples all volumes.
    public static StatusSample take(LocalHost host) throws InterruptedException {
        return take(host, view -> HostCalls.reports(host, view));
    }

    /// Samples one volume. There are no reports if it does not exist.
    public static StatusSample take(LocalHost host, String name) throws InterruptedException {
        return take(host, view -> {
            VolumeRecord volume = view.catalog().volumes().get(name);
            return volume == null ? Map.of() : HostCalls.reports(host, view, volume);
        });
    }

    private static StatusSample take(LocalHost host, Function<ClusterView, Map<String, HostReport>> query)
            throws InterruptedException {
        Deadline deadline = Deadline.after(PAUSE_MAX);
        while (true) {
            ClusterView view = host.newestView();
            Map<String, HostReport> reports = query.apply(view);
            StatusSample sample = new StatusSample(host.withNewestRecords(view), reports);
            if (view.catalog().volumes().values().stream().noneMatch(sample::isChanging) || !deadline.pause(INTERVAL)) {
                return sample;
            }
        }
    }

    /// Whether all members of a volume's in-sync set run, but no primary writes to all of them.
    private boolean isChanging(VolumeRecord volume) {
        var primary = HostReport.primary(reports.values(), view, volume).filter(HostReport.NodeReport::acceptsWrites);
        return view.isCurrent()
                && volume.origin() == null
                && view.membership(volume)
                        .filter(it -> it.inSync().size() >= it.minimum())
                        .filter(it -> it.inSync().stream().allMatch(name -> HostReport.runsCopy(reports, name, volume)))
                        .filter(it -> primary.isEmpty()
                                || !primary.get().facts().inSync().containsAll(it.inSync()))
                        .isPresent();
    }
}
