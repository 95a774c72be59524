package dev.lockstep.cluster.host;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.runtime.Deadline;
import java.time.Duration;
import java.util.Map;
import java.util.function.Predicate;

/// The view and the hosts' reports from which a status is built.
///
/// A switchover or the removal of a replica pauses a volume briefly, and the hosts report at different instants. A
/// sample that meets such a change is taken again, so that the status does not report it as an outage.
public record StatusSample(ClusterView view, Map<String, HostReport> reports) {
    /// A longer pause is reported.
    private static final Duration PAUSE_MAX = Duration.ofSeconds(2);

    private static final Duration INTERVAL = Duration.ofMillis(250);

    private interface Query {
        Map<String, HostReport> ask(ClusterView view, Predicate<String> chosen);
    }

    /// Samples all volumes.
    public static StatusSample take(LocalHost host) throws InterruptedException {
        return take(host, (view, chosen) -> HostCalls.reports(host, view, chosen));
    }

    /// Samples one volume. There are no reports if it does not exist.
    public static StatusSample take(LocalHost host, String name) throws InterruptedException {
        return take(host, (view, chosen) -> {
            VolumeRecord volume = view.catalog().volumes().get(name);
            return volume == null
                    ? Map.of()
                    : HostCalls.reports(host, view, volume, chosen.and(HostCalls.relevantHosts(view, volume)));
        });
    }

    private static StatusSample take(LocalHost host, Query query) throws InterruptedException {
        ClusterView view = host.newestView();
        Map<String, HostReport> reports = query.ask(view, _ -> true);
        // A host that does not respond takes seconds. That time does not count, and the host is not asked again.
        Deadline deadline = Deadline.after(PAUSE_MAX);
        while (true) {
            StatusSample sample = new StatusSample(host.withNewestRecords(view), reports);
            if (!sample.meetsChange(view) || !deadline.pause(INTERVAL)) {
                return sample;
            }
            view = host.newestView();
            reports = query.ask(view, reports::containsKey);
        }
    }

    /// Whether a reported volume is changing, or has another primary than before the hosts were asked.
    private boolean meetsChange(ClusterView before) {
        return view.catalog().volumes().values().stream()
                .filter(volume ->
                        reports.values().stream().anyMatch(it -> it.volumes().containsKey(volume.id())))
                .anyMatch(volume -> isChanging(volume)
                        || !before.membership(volume)
                                .map(Membership::primary)
                                .equals(view.membership(volume).map(Membership::primary)));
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
