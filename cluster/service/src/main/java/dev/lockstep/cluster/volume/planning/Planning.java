package dev.lockstep.cluster.volume.planning;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.host.SpaceMeter;
import dev.lockstep.cluster.plan.Placement;
import dev.lockstep.cluster.plan.Planner;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.ToLongFunction;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Times the absence of hosts, and runs the [Planner] while this host is the one that plans.
///
/// Every host keeps the times, so a change of the planner does not restart `replace-after`. An outage of etcd does,
/// because the leases show nothing during it.
public final class Planning implements Loop.Step {
    private static final Duration INTERVAL = Duration.ofSeconds(1);

    /// The pause before the space is measured again for volumes that have no place, and its increase for each of them.
    private static final Duration RETRY = Duration.ofSeconds(2);

    private static final Duration RETRY_PER_VOLUME = Duration.ofMillis(20);
    private static final Duration START_TIMEOUT_MAX = Duration.ofSeconds(30);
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

    /// When the plan for [#settled] is repeated; null unless it depends on measurements. Used only by the loop.
    private @Nullable Deadline retry;

    /// Until when each of the [Planner.Plan#awaited] volumes is left to its host. Used only by the loop.
    private final Map<String, Deadline> awaited = new HashMap<>();

    /// The data of the volumes that the last plan has ordered, by ID. Each is measured once while it waits. Used only
    /// by the loop.
    private Map<String, Long> dataBytes = Map.of();

    private final FailingHosts failures = new FailingHosts();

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
        failures.observe(view);
        host.setSuspects(failures.avoided());
        if (!view.planner().equals(Optional.of(host.name()))) {
            retry = null;
            awaited.clear();
        } else if (!view.equals(settled) || (retry != null && retry.hasPassed())) {
            advance(view);
        }
        return (timers.isEmpty() && retry == null) || !view.isCurrent() ? Loop.UNTIL_WOKEN : INTERVAL;
    }

    /// Returns how long a host may take to begin a move between its drives, before the next best choice is tried.
    static Duration startTimeout(ClusterView view) {
        return Duration.ofSeconds(Math.clamp(
                view.catalog().settings().replaceAfterSeconds(), RETRY.toSeconds(), START_TIMEOUT_MAX.toSeconds()));
    }

    private void advance(ClusterView view) throws IOException, InterruptedException {
        SpaceMeter meter = new SpaceMeter(host);
        Planner.Plan plan = plan(view, lost, meter);
        awaited.keySet().retainAll(plan.awaited());
        plan.awaited().forEach(id -> awaited.putIfAbsent(id, Deadline.after(startTimeout(view))));
        int measured = meter.measuredVolumes();
        retry = measured == 0 ? null : Deadline.after(RETRY.plus(RETRY_PER_VOLUME.multipliedBy(measured)));
        if (plan.edit().changes().isEmpty()) {
            settled = view;
        } else {
            ClusterView _ = host.store()
                    .update(latest ->
                            plan(latest, stillAway(latest), meter.at(latest)).edit());
        }
    }

    private Planner.Plan plan(ClusterView view, Set<String> gone, SpaceMeter meter) {
        Placement placement = new Placement(view, meter);
        placement.distrust(host.suspects());
        Set<String> overdue = awaited.entrySet().stream()
                .filter(it -> it.getValue().hasPassed())
                .map(Map.Entry::getKey)
                .collect(Collectors.toSet());
        Map<String, Long> earlier = dataBytes;
        dataBytes = new HashMap<>();
        ToLongFunction<VolumeRecord> data = volume -> dataBytes.computeIfAbsent(
                volume.id(), id -> Objects.requireNonNullElseGet(earlier.get(id), () -> meter.usedBytes(volume)));
        return Planner.plan(view, gone, placement, overdue, data);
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
