package dev.lockstep.cluster.volume.planning;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRequest;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.RebalanceSettings;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.host.ReplicaSpace;
import dev.lockstep.cluster.host.SpaceMeter;
import dev.lockstep.cluster.plan.PoolUsage;
import dev.lockstep.cluster.plan.RebalanceMove;
import dev.lockstep.cluster.plan.Rebalancing;
import dev.lockstep.cluster.report.Problem;
import dev.lockstep.cluster.report.ProblemKind;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Measures the pools and paces the moves of [Rebalancing], while this host is the one that plans.
///
/// The first move waits until rebalancing has been allowed for `rebalance-after`. After each move it pauses for as
/// long as the move has taken, up to the same limit. Its fields are used only by its loop.
public final class Rebalancer implements Loop.Step {
    /// The longest time between two measurements of a cluster that is balanced.
    private static final long IDLE_NANOS = TimeUnit.MINUTES.toNanos(10);

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    /// Decides whether what depends on a volume lets a move end. It does no I/O.
    public interface MoveCondition {
        boolean allows(ClusterView view, Map<String, HostReport> reports, VolumeRecord volume);
    }

    private final LocalHost host;
    private final MoveCondition condition;

    private final FailingHosts failures = new FailingHosts();

    /// The hosts at the last run.
    private List<HostRecord> hosts = List.of();

    /// The [Time#nanos] since which rebalancing has been allowed, with these hosts.
    private OptionalLong allowedSince = OptionalLong.empty();

    /// The [Time#nanos] of the last measurement, or of the end of the move that it has begun.
    private long lastNanos = Time.nanos();

    /// How long the next measurement waits after [#lastNanos].
    private long pauseNanos;

    /// The request of the last move that this host has begun; null if that has none.
    private @Nullable DriveRequest request;

    public Rebalancer(LocalHost host, MoveCondition condition) {
        this.host = host;
        this.condition = condition;
    }

    /// Returns the notices for the status: the move that is under way, and that rebalancing is switched off.
    public static List<Problem> problems(ClusterView view) {
        List<Problem> notices = new ArrayList<>();
        RebalanceMove.of(view.catalog())
                .ifPresent(move -> notices.add(Problem.moving(move.volume(), "rebalancing: " + move.describe())));
        if (!RebalanceSettings.of(view.catalog()).enabled()) {
            Advice on = Advice.to(Action.ENABLE_REBALANCING);
            notices.add(Problem.notice(
                    ProblemKind.REBALANCING,
                    on.note("rebalancing is switched off; %s switches it on".formatted(on.command()))));
        }
        return notices;
    }

    @Override
    public Duration run() throws IOException, InterruptedException {
        ClusterView view = host.view();
        failures.observe(view);
        long now = Time.nanos();
        boolean plans = view.isCurrent() && view.planner().equals(Optional.of(host.name()));
        if (!plans
                || !Rebalancing.isAllowed(view)
                || !view.catalog().presentHosts().equals(hosts)) {
            allowedSince = OptionalLong.empty();
            hosts = view.catalog().presentHosts();
        }
        if (!plans || RebalanceMove.of(view.catalog()).isPresent()) {
            return Loop.UNTIL_WOKEN;
        }
        if (view.catalog().get(RebalanceMove.KEY).isPresent()) {
            noteOutcome(view.catalog());
            ClusterView _ = host.store()
                    .update(latest -> RebalanceMove.of(latest.catalog()).isPresent()
                            ? new CatalogEdit()
                            : new CatalogEdit().delete(RebalanceMove.KEY));
            pauseNanos = now - lastNanos;
            lastNanos = now;
            return Duration.ZERO;
        }
        if (!Rebalancing.isAllowed(view)) {
            return Loop.UNTIL_WOKEN;
        }
        allowedSince = OptionalLong.of(allowedSince.orElse(now));
        long afterNanos =
                TimeUnit.SECONDS.toNanos(RebalanceSettings.of(view.catalog()).afterSeconds());
        long waitNanos = Math.max(
                afterNanos - (now - allowedSince.getAsLong()), Math.min(pauseNanos, afterNanos) - (now - lastNanos));
        if (waitNanos <= 0) {
            lastNanos = now;
            pauseNanos = IDLE_NANOS;
            beginMove(view);
        }
        return Duration.ofNanos(Math.max(0, waitNanos));
    }

    /// Avoids a host that has given up a move between its drives, so that the same move is not chosen again.
    private void noteOutcome(Catalog catalog) {
        DriveRequest last = request;
        request = null;
        catalog.record(RebalanceMove.KEY, RebalanceMove.class)
                .filter(move -> last != null
                        && ReplicaDrive.byId(catalog, move.to(), move.id())
                                .filter(it -> it.id().equals(last.from()))
                                .isPresent())
                .ifPresent(move -> failures.add(move.to()));
    }

    private void beginMove(ClusterView view) throws IOException, InterruptedException {
        Map<String, HostReport> reports = HostCalls.reports(host, view);
        Map<String, PoolUsage> pools = ReplicaSpace.pools(host, view.catalog().presentHosts());
        Set<VolumeRecord> ready = view.catalog().volumes().values().stream()
                .filter(it -> condition.allows(view, reports, it))
                .collect(Collectors.toSet());
        ClusterView after = SpaceMeter.update(
                host,
                (latest, gauge) -> Rebalancing.plan(
                        HostReport.confirm(latest, reports), pools, gauge, ready::contains, failures.avoided()));
        RebalanceMove.of(after.catalog()).ifPresent(move -> {
            LOG.info("rebalancing: {}", move.describe());
            request = after.catalog()
                    .volume(move.volume(), move.id())
                    .flatMap(it -> DriveRequest.of(after.catalog(), move.to(), it))
                    .orElse(null);
        });
    }
}
