package dev.lockstep.cluster.volume.planning;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.plan.Planner;
import dev.lockstep.colo.runtime.Loop;
import dev.lockstep.colo.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Times the absence of hosts, and runs the [Planner] while this host is the one that plans.
///
/// Every host keeps the times, so a change of the planner does not restart `replace-after`. An outage of etcd does,
/// because the leases show nothing during it.
///
/// @hidden
public final class Planning implements Loop.Step {
    private static final Duration INTERVAL = Duration.ofSeconds(1);
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    private final LocalHost host;

    /// The absence of one host. The times are those of [Time#nanos].
    ///
    /// @param exact whether this host has seen it begin
    /// @param countedSince the start of `replace-after`; null while the view is not current
    private record Timer(
            long since, boolean exact, @Nullable Long countedSince) {
        HostReport.Away read() {
            return new HostReport.Away(
                    Time.since(since).toSeconds(),
                    exact,
                    countedSince == null ? 0 : Time.since(countedSince).toSeconds());
        }
    }

    /// By host. The loop replaces the whole map.
    private volatile Map<String, Timer> timers = Map.of();

    /// Whether the view of the last run was current. Used only by the loop.
    private boolean wasCurrent;

    private volatile Set<String> lost = Set.of();

    /// The view for which the last plan was empty, unless [#lost] has changed since. Used only by the loop.
    private @Nullable ClusterView settled;

    public Planning(LocalHost host) {
        this.host = host;
    }

    /// Returns the hosts that have been offline, isolated or without a pool for `replace-after`.
    public Set<String> lost() {
        return lost;
    }

    /// Returns how long each host has been away. Thread-safe.
    public Map<String, HostReport.Away> absences() {
        Map<String, HostReport.Away> absences = new TreeMap<>();
        timers.forEach((name, timer) -> absences.put(name, timer.read()));
        return absences;
    }

    @Override
    public Duration run() throws IOException, InterruptedException {
        ClusterView view = host.view();
        timeAbsences(view);
        if (!view.equals(settled) && view.planner().equals(Optional.of(host.name()))) {
            if (!Planner.plan(view, lost).changes().isEmpty()) {
                ClusterView _ = host.store().update(latest -> Planner.plan(latest, stillAway(latest)));
            } else {
                settled = view;
            }
        }
        return timers.isEmpty() || !view.isCurrent() ? Loop.UNTIL_WOKEN : INTERVAL;
    }

    private Set<String> stillAway(ClusterView view) {
        return lost.stream().filter(Planner.isAway(view)).collect(Collectors.toSet());
    }

    private void updateTimers(ClusterView view) {
        long now = Time.nanos();
        Map<String, Timer> next = new HashMap<>();
        if (view.isCurrent()) {
            for (String name : view.catalog().presentNames(Planner.isAway(view))) {
                Timer timer = timers.getOrDefault(name, new Timer(now, wasCurrent, now));
                next.put(name, timer.countedSince() == null ? new Timer(timer.since(), timer.exact(), now) : timer);
            }
        } else {
            timers.forEach((name, timer) -> next.put(name, new Timer(timer.since(), timer.exact(), null)));
        }
        timers = next;
        wasCurrent = view.isCurrent();
    }

    private void timeAbsences(ClusterView view) {
        updateTimers(view);
        Set<String> next = absences().entrySet().stream()
                .filter(away -> view.isCurrent()
                        && Planner.secondsUntilLost(view, away.getValue().countedSeconds()) == 0)
                .map(Map.Entry::getKey)
                .collect(Collectors.toSet());
        if (!next.equals(lost)) {
            next.stream()
                    .filter(name -> !lost.contains(name))
                    .forEach(name -> LOG.warn(
                            "{} has been away for replace-after; its replicas are rebuilt where possible", name));
            lost = next;
            settled = null;
        }
    }
}
