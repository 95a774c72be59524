package dev.lockstep.cluster.call;

import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.nbd.Address;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.time.Duration;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Calls the monitors of the cluster's hosts, including this one. Thread-safe.
///
/// Each call has a connection of its own, so an idle cluster has none.
///
/// @param self this host's name
/// @param local this host's monitor, for which closing has no effect
public record Peers(String self, CatalogStore store, Connection local, Network network) {
    /// The time-out for a host without a lease, which probably does not respond.
    private static final Duration OFFLINE_TIMEOUT = Duration.ofSeconds(2);

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    /// Connects to a host, for several calls.
    public Connection connect(HostRecord host, Duration timeout) throws IOException, InterruptedException {
        return host.name().equals(self) ? local : network.connect(Address.parse(host.monitor()), timeout);
    }

    /// Calls one host.
    public <A extends Record, R> R call(String host, Call<A, R> call, A arguments)
            throws IOException, InterruptedException {
        HostRecord target = store.view().catalog().hosts().get(host);
        if (target == null) {
            throw new IOException("there is no host " + Names.quote(host));
        }
        return call(target, call, arguments);
    }

    private <A extends Record, R> R call(HostRecord host, Call<A, R> call, A arguments)
            throws IOException, InterruptedException {
        try (Connection connection = connect(host, Collections.min(List.of(call.timeout(), Call.TIMEOUT)))) {
            return connection.call(call, arguments);
        }
    }

    /// Calls several hosts at once, and returns the results of those that respond, by name.
    public <A extends Record, R> Map<String, R> gather(Collection<HostRecord> hosts, Call<A, R> call, A arguments) {
        Set<String> online = store.view().online().keySet();
        Map<String, Task<R>> tasks = new TreeMap<>();
        for (HostRecord host : hosts) {
            Call<A, R> limited = online.contains(host.name()) ? call : call.within(OFFLINE_TIMEOUT);
            tasks.put(host.name(), Task.start(call.name(), () -> call(host, limited, arguments)));
        }
        Map<String, R> results = new TreeMap<>();
        tasks.forEach((host, task) -> {
            try {
                results.put(host, task.await());
            } catch (RuntimeException e) {
                LOG.warn("{} has failed on {}", call.name(), host, e);
            } catch (IOException e) {
                LOG.debug("{} did not answer {}: {}", host, call.name(), e.getMessage());
            } catch (InterruptedException _) {
                task.interrupt();
                Thread.currentThread().interrupt();
            }
        });
        return results;
    }
}
