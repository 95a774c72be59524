package dev.lockstep.cluster.status;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.IoSampler;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.host.RateSeries;
import dev.lockstep.cluster.host.ReplicaSpace;
import dev.lockstep.cluster.plan.PoolUsage;
import dev.lockstep.cluster.report.IoHistory;
import dev.lockstep.cluster.report.IoRates;
import dev.lockstep.colo.node.Nodes;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.Command.Nothing;
import dev.lockstep.control.statistics.ExportQueries;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.RequestStatistics;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The queries for the I/O and the used space of volumes. They do not use etcd.
public record ActivityCommands(LocalHost host, IoSampler sampler) {
    public record History(
            @Argument("The volumes to sum up; by default all.") @Nullable
            List<String> volumes,

            @Argument(value = "The period in seconds: 300, 3600 or 86400.", otherwise = "300")
            long span,

            @Argument("The only host whose clients count; by default all.") @Nullable
            String host) {}

    /// @param ids the IDs of the volumes; empty for all
    private record HostHistory(List<String> ids, long span) {}

    private record Points(List<IoRates> points) {}

    public record Named(@Argument("The volume's name.") String name) {}

    public static final Call<Nothing, JsonNode> BLOCKSTATS = Call.command(
            "query-blockstats",
            "Returns the request counters of this host's clients, for each volume that has had requests.",
            Nothing.class,
            JsonNode.class);

    public static final Call<History, IoHistory> HISTORY = Call.command(
            "query-io-history",
            "Returns the recent I/O rates of the clients on all hosts.",
            History.class,
            IoHistory.class);

    /// The result has the bytes for each host that responds.
    public static final Call<Named, JsonNode> USAGE = Call.command(
            "query-volume-usage",
            "Returns the space that each replica of a volume takes, with its snapshots.",
            Named.class,
            JsonNode.class);

    public static final Call<Nothing, JsonNode> CLUSTER_USAGE = Call.command(
            "query-cluster-usage",
            "Returns the space that the replicas of all volumes take, with their snapshots.",
            Nothing.class,
            JsonNode.class);

    private static final Call<HostHistory, Points> HOST_HISTORY = Call.internal(
            "x-host-io-history",
            "Returns the recent I/O rates of this host's clients.",
            HostHistory.class,
            Points.class);

    /// Returns the counters of the volumes that have had requests from this host's clients, by ID.
    public static Map<String, RequestStatistics> counters(Nodes nodes) {
        Map<String, RequestStatistics> counters = new HashMap<>();
        usedExports(nodes).forEach((id, export) -> counters.put(id, export.statistics()));
        return counters;
    }

    private static Map<String, Export> usedExports(Nodes nodes) {
        Map<String, Export> used = new HashMap<>();
        nodes.volumes().stream()
                .flatMap(name -> nodes.served(name).stream())
                .forEach(volume -> volume.exports().forEach(export -> {
                    if (export.statistics().idleNanos() >= 0) {
                        used.put(volume.identity().id(), export);
                    }
                }));
        return used;
    }

    public List<Command<?>> commands() {
        return List.of(
                BLOCKSTATS.serve(
                        _ -> ExportQueries.blockstats(usedExports(host.nodes()).values())),
                HISTORY.serve(this::history),
                USAGE.serve(it -> usage(it.name())),
                CLUSTER_USAGE.serve(_ -> clusterUsage()),
                HOST_HISTORY.serve(it -> new Points(sampler.history(it.ids(), checkSpan(it.span())))));
    }

    private static int checkSpan(long span) throws IOException {
        return IoSampler.SPANS.stream()
                .filter(it -> it == span)
                .findFirst()
                .orElseThrow(() -> new IOException("cannot show the I/O of the last %d s: the span must be one of %s"
                        .formatted(span, IoSampler.SPANS)));
    }

    private IoHistory history(History request) throws IOException {
        int span = checkSpan(request.span());
        ClusterView view = host.view();
        List<String> ids = new ArrayList<>();
        for (String name : new LinkedHashSet<>(Objects.requireNonNullElse(request.volumes(), List.<String>of()))) {
            ids.add(view.volume(name).id());
        }
        Predicate<String> chosen =
                request.host() == null ? _ -> true : view.host(request.host()).name()::equals;
        Map<String, Points> replies =
                host.peers().gather(reachable(view, chosen), HOST_HISTORY, new HostHistory(ids, span));
        return new IoHistory(
                span / RateSeries.POINTS,
                replies.values().stream().map(Points::points).reduce(List.of(), IoSampler::sum),
                view.catalog().presentNames(chosen.and(name -> !replies.containsKey(name))));
    }

    private JsonNode usage(String name) throws IOException {
        ClusterView view = host.view();
        VolumeRecord volume = view.volume(name);
        ObjectNode used = Json.object();
        ReplicaSpace.usage(host, reachable(view, volume::involves), volume)
                .forEach((replica, usage) -> used.put(replica, usage.usedBytes()));
        return used;
    }

    private JsonNode clusterUsage() {
        ClusterView view = host.view();
        Map<String, PoolUsage> pools = ReplicaSpace.pools(host, reachable(view, _ -> true));
        ObjectNode all = Json.object();
        for (VolumeRecord volume : view.catalog().volumes().values()) {
            ObjectNode used = all.putObject(volume.name());
            pools.forEach((name, pool) -> pool.usedBytes(volume.id()).ifPresent(bytes -> used.put(name, bytes)));
        }
        return all;
    }

    /// Returns the chosen hosts, apart from those without a lease, which would only delay the result.
    private List<HostRecord> reachable(ClusterView view, Predicate<String> chosen) {
        return view.catalog()
                .presentHosts(chosen.and(it -> !view.isCurrent() || view.isOnline(it) || it.equals(host.name())));
    }
}
