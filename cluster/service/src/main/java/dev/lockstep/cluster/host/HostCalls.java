package dev.lockstep.cluster.host;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command.Nothing;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The calls with which a host asks the others for their state, and waits until they have followed the catalog.
public final class HostCalls {
    public record Report(
            @Argument("The only volume to report on.") @Nullable
            String volume) {}

    public record Limited(@Argument("The volume's name.") String name) {}

    public record AwaitServing(
            @Argument("The volume's name.") String name,
            @Argument("The volume's ID.") String id,
            @Argument("The least size in bytes.") long size) {}

    public record Serving(boolean serving) {}

    /// The newest catalog that a host has seen.
    ///
    /// @param poolUnread whether the host's pool is missing, and may have a newer catalog
    public record CatalogCopy(Map<String, String> entries, boolean poolUnread) {}

    public static final Call<Nothing, CatalogCopy> CATALOG = Call.internal(
            "x-host-catalog", "Returns the newest catalog that this host has seen.", Nothing.class, CatalogCopy.class);

    public static final Call<Report, HostReport> REPORT =
            Call.internal("x-host-report", "Returns this host's part of the status.", Report.class, HostReport.class);

    public static final Call<Limited, Nothing> APPLY_LIMITS = Call.internal(
            "x-host-apply-limits",
            "Applies the present limits of a volume to this host's clients.",
            Limited.class,
            Nothing.class);

    public static final Call<AwaitServing, Serving> AWAIT_SERVING = Call.internal(
            "x-host-await-serving", "Waits until this host serves a volume.", AwaitServing.class, Serving.class);

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    private HostCalls() {}

    /// Waits until the online hosts serve a volume with at least this size, so that a client which connects to any of
    /// them next finds it. A host that takes longer than a few seconds is logged, and catches up later.
    public static void awaitServing(LocalHost local, String name, String id, long minBytes) {
        List<HostRecord> online = online(local);
        Map<String, Serving> results =
                local.peers().gather(online, AWAIT_SERVING, new AwaitServing(name, id, minBytes));
        online.stream()
                .filter(host -> !new Serving(true).equals(results.get(host.name())))
                .forEach(host -> LOG.warn("{}: {} does not serve the volume yet", name, host.name()));
    }

    /// Makes the online hosts apply the present limits of a volume. One that does not respond follows the catalog
    /// later.
    public static void applyLimits(LocalHost local, String name) {
        var _ = local.peers().gather(online(local), APPLY_LIMITS, new Limited(name));
    }

    /// Returns the hosts that hold a lease.
    public static List<HostRecord> online(LocalHost local) {
        ClusterView view = local.view();
        return view.catalog().presentHosts(view::isOnline);
    }

    /// Waits a limited time until the chosen hosts hold their leases, as far as they respond. A host that has just
    /// started responds before it has one.
    public static void awaitLeases(LocalHost local, Predicate<String> chosen) throws IOException, InterruptedException {
        ClusterView view = local.store().refresh();
        List<HostRecord> unleased = view.catalog().presentHosts(chosen.and(it -> !view.isOnline(it)));
        Set<String> starting =
                local.peers().gather(unleased, REPORT, new Report(null)).keySet();
        boolean _ = local.store()
                .await(
                        latest ->
                                !latest.isCurrent() || latest.online().keySet().containsAll(starting),
                        LocalHost.REGISTRATION_TIMEOUT);
    }

    /// Returns the reports of all hosts that respond.
    public static Map<String, HostReport> reports(LocalHost local, ClusterView view) {
        return reports(local, view, _ -> true);
    }

    /// Returns the reports of the chosen hosts that respond.
    static Map<String, HostReport> reports(LocalHost local, ClusterView view, Predicate<String> chosen) {
        return local.peers().gather(view.catalog().presentHosts(chosen), REPORT, new Report(null));
    }

    /// Returns the reports on one volume.
    public static Map<String, HostReport> reports(LocalHost local, ClusterView view, VolumeRecord volume) {
        return reports(local, view, volume, relevantHosts(view, volume));
    }

    /// Selects the hosts to ask about a volume. Those without a replica and without a lease would only delay the
    /// result.
    static Predicate<String> relevantHosts(ClusterView view, VolumeRecord volume) {
        return it -> volume.involves(it) || view.isOnline(it);
    }

    /// Returns the reports on one volume of the chosen hosts that respond.
    public static Map<String, HostReport> reports(
            LocalHost local, ClusterView view, VolumeRecord volume, Predicate<String> chosen) {
        return local.peers().gather(view.catalog().presentHosts(chosen), REPORT, new Report(volume.name()));
    }

    /// Makes the hosts of a volume start their replicas, if those wait for their turn. It does not block.
    public static void requestStart(LocalHost local, VolumeRecord volume) {
        Task<?> _ = Task.run("start of " + volume.name(), () -> {
            var _ = reports(local, local.view(), volume, volume::involves);
        });
    }

    /// Returns the reports on one volume of the online hosts that may have a replica of it.
    public static Map<String, HostReport> replicaReports(LocalHost local, ClusterView view, VolumeRecord volume) {
        return reports(
                local,
                view,
                volume,
                it -> (volume.involves(it) || view.needs(it, volume))
                        && (view.isOnline(it) || it.equals(local.name())));
    }

    /// Returns the report of a volume's primary, if that is one of the chosen hosts and responds.
    public static Optional<HostReport.NodeReport> primary(
            LocalHost local, ClusterView view, VolumeRecord volume, Predicate<String> chosen) {
        return HostReport.primary(reports(local, view, volume, chosen).values(), view, volume);
    }
}
