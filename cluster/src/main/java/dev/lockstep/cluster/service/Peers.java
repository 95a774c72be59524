package dev.lockstep.cluster.service;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Feature;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.snapshot.SnapshotHost;
import dev.lockstep.control.command.Command;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.time.Duration;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Runs commands on the monitors of the cluster's hosts, including this one. Thread-safe.
///
/// Each call has a connection of its own, so an idle cluster has none.
final class Peers {
    static final Duration TIMEOUT = Duration.ofSeconds(10);

    /// The time-out for a host without a lease, which probably does not respond.
    private static final Duration OFFLINE_TIMEOUT = Duration.ofSeconds(2);

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    /// The result of `x-host-await-serving`.
    record Serving(boolean serving) {}

    private final LocalHost self;
    private final QmpServer local;

    Peers(LocalHost self, QmpServer local) {
        this.self = self;
        this.local = local;
    }

    /// Returns how a command names a volume to a host: with its ID, unless the host's release rejects that.
    String select(String host, VolumeRecord volume) {
        return Feature.VOLUME_IDS.isOn(self.store().view(), host) ? volume.selector() : volume.name();
    }

    /// Runs a command on one host.
    JsonNode execute(String host, String command, ObjectNode arguments, Duration timeout)
            throws IOException, InterruptedException {
        HostRecord target = self.store().view().catalog().hosts().get(host);
        if (target == null) {
            throw new IOException("there is no host " + Names.quote(host));
        }
        return execute(target, command, arguments, timeout);
    }

    private JsonNode execute(HostRecord host, String command, ObjectNode arguments, Duration timeout)
            throws IOException, InterruptedException {
        try (Connection connection = connect(host, Collections.min(List.of(timeout, TIMEOUT)))) {
            return connection.execute(command, arguments, timeout);
        }
    }

    /// Connects to a host, for several commands.
    Connection connect(HostRecord host, Duration timeout) throws IOException, InterruptedException {
        Address address = Address.parse(host.monitor());
        return new Connection(
                local,
                host.name().equals(self.name())
                        ? null
                        : QmpClient.connect(
                                address, timeout, self.config().tls().client(address), new QmpClient.Listener() {}));
    }

    /// A connection to a host's monitor.
    ///
    /// @param client null for this host
    record Connection(QmpServer local, @Nullable QmpClient client) implements SnapshotHost.Connection {
        @Override
        public JsonNode execute(String command, ObjectNode arguments, Duration timeout)
                throws IOException, InterruptedException {
            return client == null ? local.execute(command, arguments) : client.execute(command, arguments, timeout);
        }

        @Override
        public void close() {
            if (client != null) {
                client.close();
            }
        }
    }

    /// Runs a command on several hosts at once, and returns the results of those that respond.
    <T extends Record> Map<String, T> gather(
            Collection<HostRecord> hosts, String command, ObjectNode arguments, Class<T> type) {
        Map<String, T> results = new ConcurrentHashMap<>();
        Set<String> online = self.store().view().online().keySet();
        try (ExecutorService calls = Executors.newVirtualThreadPerTaskExecutor()) {
            for (HostRecord host : hosts) {
                Duration timeout = online.contains(host.name()) ? TIMEOUT : OFFLINE_TIMEOUT;
                calls.execute(() -> {
                    try {
                        results.put(host.name(), RecordJson.read(execute(host, command, arguments, timeout), type));
                    } catch (IOException | InterruptedException e) {
                        LOG.debug("{} did not answer {}: {}", host.name(), command, e.getMessage());
                    }
                });
            }
        }
        return results;
    }

    /// Waits until the online hosts serve a volume with at least this size, so that a client which connects to any of
    /// them next finds it. A host that takes longer than a few seconds is logged, and catches up later.
    void awaitServing(String name, String id, long minBytes) {
        ClusterView view = self.store().view();
        List<HostRecord> online = view.catalog().presentHosts().stream()
                .filter(host -> view.online().containsKey(host.name()))
                .toList();
        ObjectNode arguments = Json.object().put("name", name).put("id", id).put("size", minBytes);
        Map<String, Serving> results = gather(online, "x-host-await-serving", arguments, Serving.class);
        online.stream()
                .filter(host -> !new Serving(true).equals(results.get(host.name())))
                .forEach(host -> LOG.warn("{}: {} does not serve the volume yet", name, host.name()));
    }

    /// Makes the online hosts apply the present limits of a volume. One that does not respond follows the catalog
    /// later.
    void applyLimits(String name) {
        ClusterView view = self.store().view();
        List<HostRecord> online = view.catalog().presentHosts().stream()
                .filter(host -> view.online().containsKey(host.name()))
                .toList();
        var _ = gather(online, "x-host-apply-limits", Json.object().put("name", name), Command.Nothing.class);
    }

    /// Waits a limited time until the chosen hosts hold their leases, as far as they respond. A host that has just
    /// started responds before it has one.
    void awaitLeases(Predicate<String> chosen) throws IOException, InterruptedException {
        ClusterView view = self.store().refresh();
        List<HostRecord> unleased = view.catalog().presentHosts().stream()
                .filter(host -> chosen.test(host.name()) && !view.online().containsKey(host.name()))
                .toList();
        Set<String> starting = gather(unleased, "x-host-report", Json.object(), HostReport.class)
                .keySet();
        boolean _ = self.store()
                .await(
                        latest ->
                                !latest.isCurrent() || latest.online().keySet().containsAll(starting),
                        LocalHost.REGISTRATION_TIMEOUT);
    }

    /// Returns the reports of all hosts that respond.
    Map<String, HostReport> reports(ClusterView view) {
        return gather(view.catalog().presentHosts(), "x-host-report", Json.object(), HostReport.class);
    }

    /// Returns the reports on one volume. Hosts without a replica and without a lease would only delay the result.
    Map<String, HostReport> reports(ClusterView view, VolumeRecord volume) {
        return reports(view, volume, it -> volume.involves(it) || view.online().containsKey(it));
    }

    /// Returns the reports on one volume of the chosen hosts that respond.
    Map<String, HostReport> reports(ClusterView view, VolumeRecord volume, Predicate<String> chosen) {
        return gather(
                view.catalog().presentHosts().stream()
                        .filter(host -> chosen.test(host.name()))
                        .toList(),
                "x-host-report",
                Json.object().put("volume", volume.name()),
                HostReport.class);
    }
}
