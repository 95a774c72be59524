package dev.lockstep.cluster.status;

import dev.lockstep.cluster.ClusterStatus.Absence;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.HostReport.Away;
import dev.lockstep.cluster.plan.Planner;
import dev.lockstep.cluster.plan.SpaceGauge;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Collectors;

/// Determines how long hosts have been down, and when their replicas are rebuilt. It does no I/O.
///
/// The hosts' timers differ after a restart. Any host can supply the duration, but only the planner's timer decides on
/// the rebuild.
final class Absences {
    private final ClusterView view;
    private final Map<String, HostReport> reports;
    private final boolean canPlan;
    private final Map<String, Planner.Forecast> forecasts;

    Absences(ClusterView view, Map<String, HostReport> reports, boolean isEtcdWritable, SpaceGauge gauge) {
        this.view = view;
        this.reports = reports;
        canPlan = view.isCurrent() && isEtcdWritable;
        List<String> away = view
                .catalog()
                .presentNames(view.isCurrent() ? Planner.isAway(view) : host -> !reports.containsKey(host))
                .stream()
                .sorted(Comparator.comparingLong(host -> secondsUntilLost(host).orElse(Long.MAX_VALUE)))
                .toList();
        forecasts = away.isEmpty() ? Map.of() : Planner.forecast(view, away, gauge);
    }

    /// Returns the hosts that the planner counts as lost.
    static Set<String> lost(ClusterView view, Map<String, HostReport> reports) {
        return view.planner().map(reports::get).map(HostReport::absences).stream()
                .flatMap(it -> it.entrySet().stream())
                .filter(it -> Planner.secondsUntilLost(view, it.getValue().countedSeconds()) == 0)
                .map(Map.Entry::getKey)
                .collect(Collectors.toSet());
    }

    /// Whether other hosts count towards a rebuild while this one is cut off from etcd, and cannot follow it.
    private boolean isPlannedElsewhere(String host) {
        return !view.isCurrent() && timers(host).stream().anyMatch(it -> it.countedSeconds() > 0);
    }

    /// Returns the absence of a host; empty if it is not down, or its state is unknown.
    Optional<Absence> of(String host) {
        return Optional.ofNullable(forecasts.get(host))
                .filter(_ -> !isPlannedElsewhere(host))
                .flatMap(forecast -> duration(host).map(away -> describe(host, away, forecast)));
    }

    private Absence describe(String host, Away away, Planner.Forecast forecast) {
        int rebuildable = canPlan ? forecast.rebuildable() : 0;
        int blocked = forecast.obstacles().size() + forecast.rebuildable() - rebuildable;
        return new Absence(
                away.seconds(),
                away.exact(),
                rebuildable == 0 ? null : secondsUntilLost(host).orElse(null),
                rebuildable,
                blocked,
                blocked == 0 ? null : canPlan ? forecast.obstacles().getFirst() : "etcd accepts no changes");
    }

    /// Prefers the latest beginning that a host has seen, because one without etcd may have missed a return.
    private Optional<Away> duration(String host) {
        List<Away> timers = timers(host);
        Comparator<Away> length = Comparator.comparingLong(Away::seconds);
        return timers.stream()
                .filter(Away::exact)
                .min(length)
                .or(() -> timers.stream().max(length));
    }

    private Optional<Long> secondsUntilLost(String host) {
        if (view.isVacated(host)) {
            return Optional.of(0L);
        }
        return view.planner()
                .flatMap(planner -> timer(planner, host))
                .map(away -> Planner.secondsUntilLost(view, away.countedSeconds()));
    }

    private List<Away> timers(String host) {
        return reports.keySet().stream().flatMap(it -> timer(it, host).stream()).toList();
    }

    private Optional<Away> timer(String reporter, String host) {
        return Optional.ofNullable(reports.get(reporter))
                .map(HostReport::absences)
                .map(it -> it.get(host));
    }
}
