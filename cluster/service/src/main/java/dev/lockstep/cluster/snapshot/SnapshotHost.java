package dev.lockstep.cluster.snapshot;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.call.Connection;
import dev.lockstep.cluster.call.Peers;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.snapshot.record.Copies;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.colo.node.Nodes;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.function.Predicate;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// This host and the others, as snapshots and backups use them. Thread-safe.
public record SnapshotHost(LocalHost local, Nodes nodes, Peers peers) {
    public boolean isMember(ClusterView view) {
        return local.isMember(view);
    }

    /// Waits a limited time until this host has joined.
    ///
    /// @throws IOException with the cause, if it has not
    public void requireMember() throws IOException, InterruptedException {
        local.awaitJoining();
        if (!isMember(store().view())) {
            throw new IOException(String.valueOf(local.fault(store().view())));
        }
    }

    /// Runs a command once this host has joined, and adds the action to the message of a failure.
    public <T> T attempt(String action, Task.Work<T> operation) throws IOException, InterruptedException {
        try {
            requireMember();
            return operation.run();
        } catch (IOException | IllegalArgumentException e) {
            throw new IOException("cannot %s: %s".formatted(action, e.getMessage()), e);
        }
    }

    /// Asks the chosen hosts which snapshots they have.
    ///
    /// @param snapshots the result covers at least their volumes; all volumes if there are none
    public Copies copies(ClusterView view, List<Snapshot> snapshots, Predicate<String> chosen) {
        List<String> volumes =
                snapshots.stream().map(Snapshot::volume).distinct().toList();
        HostCalls.Report request = new HostCalls.Report(volumes.size() == 1 ? volumes.getFirst() : null);
        return new Copies(view, peers.gather(view.catalog().presentHosts(chosen), HostCalls.REPORT, request));
    }

    /// Asks the hosts of a volume which snapshots they have.
    Copies copies(ClusterView view, VolumeRecord volume) {
        return new Copies(view, HostCalls.reports(local, view, volume, volume::involves));
    }

    /// Whether this host cleans up after the others: it is the first by name of those that hold a lease.
    public boolean isInCharge(ClusterView view) {
        return view.isCurrent()
                && view.catalog().presentNames(view::isOnline).stream()
                        .findFirst()
                        .equals(Optional.of(name()));
    }

    public String name() {
        return peers.self();
    }

    public CatalogStore store() {
        return peers.store();
    }

    /// Calls a host, which may be this one. The wait ends if that host loses its lease.
    public <A extends Record, R> R call(String host, Call<A, R> call, A arguments)
            throws IOException, InterruptedException {
        try (Connection connection = connect(host)) {
            return connection.call(call, arguments);
        }
    }

    /// Connects to a host, which may be this one. The connection ends if that host loses its lease: a host that loses
    /// its power does not close its connections, and a revert may take a day.
    public Connection connect(String host) throws IOException, InterruptedException {
        ClusterView view = store().view();
        Connection connection = peers.connect(view.host(host), Call.TIMEOUT);
        if (host.equals(name()) || !view.isOnline(host)) {
            return connection;
        }
        return new Watched(connection, Task.run("watch of " + host, () -> {
            if (store().await(it -> !it.isOnline(host), Time.UNLIMITED)) {
                connection.close();
            }
        }));
    }

    /// A connection with the task that waits for the loss of its host.
    private record Watched(Connection connection, Task<?> watcher) implements Connection {
        @Override
        public JsonNode execute(String command, ObjectNode arguments, Duration timeout)
                throws IOException, InterruptedException {
            return connection.execute(command, arguments, timeout);
        }

        @Override
        public void close() {
            watcher.interrupt();
            connection.close();
        }
    }

    /// Waits a limited time until the online hosts have seen a version of the catalog.
    void awaitCatalog(long version) {
        ClusterView view = store().view();
        List<HostRecord> online = view.catalog().presentHosts(view::isOnline);
        var _ = peers.gather(online, SnapshotCalls.AWAIT_CATALOG, new SnapshotCalls.AwaitCatalog(version));
    }
}
