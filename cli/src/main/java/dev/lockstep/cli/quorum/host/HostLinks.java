package dev.lockstep.cli.quorum.host;

import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Event;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Consumer;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.JsonNode;

/// The connections on which a host exchanges its [Layout] with the others. Thread-safe.
final class HostLinks implements AutoCloseable {
    static final String EXCHANGE = "quorum-exchange-layout";

    private static final Duration TIMEOUT = Duration.ofSeconds(5);
    private static final Logger LOG = LoggerFactory.getLogger(HostLinks.class);

    private final HostOptions options;
    private final LayoutStore store;
    private final Consumer<Event> serverEvents;
    private final Map<String, QmpClient> clients = new ConcurrentHashMap<>();

    /// The connections from [#connectUntilSilent], and their hosts.
    private final Map<QmpClient, String> further = new ConcurrentHashMap<>();

    /// The hosts with which the last exchange has failed.
    private final Set<String> silent = ConcurrentHashMap.newKeySet();

    /// @param serverEvents receives the events of the server's monitor, and must not block
    HostLinks(HostOptions options, LayoutStore store, Consumer<Event> serverEvents) {
        this.options = options;
        this.store = store;
        this.serverEvents = serverEvents;
    }

    /// Exchanges the layout with all hosts, also with those that a newer layout names.
    ///
    /// @return the hosts that have responded, and this one
    Set<String> exchange() throws InterruptedException {
        Set<String> asked = new HashSet<>();
        Set<String> responding = new HashSet<>();
        for (List<String> hosts = store.get().hosts();
                !asked.containsAll(hosts);
                hosts = store.get().hosts()) {
            responding.addAll(exchange(hosts.stream().filter(asked::add).toList()));
        }
        return responding;
    }

    /// Passes a change to the hosts that are connected. The others receive it when they return.
    void publish() throws InterruptedException {
        var _ = exchange(
                store.get().hosts().stream().filter(clients::containsKey).toList());
    }

    private Set<String> exchange(Collection<String> hosts) throws InterruptedException {
        Set<String> responding = ConcurrentHashMap.newKeySet();
        responding.add(options.host());
        List<Thread> threads = new ArrayList<>();
        for (String host : hosts) {
            if (!host.equals(options.host())) {
                threads.add(Thread.startVirtualThread(() -> {
                    if (exchangeWith(host)) {
                        responding.add(host);
                    }
                }));
            }
        }
        for (Thread thread : threads) {
            thread.join();
        }
        return responding;
    }

    private boolean exchangeWith(String host) {
        try {
            JsonNode theirs = clientOf(host)
                    .execute(EXCHANGE, Json.object().put("layout", store.get().text()), TIMEOUT);
            store.merge(Layout.parse(theirs.path("layout").asString()));
            if (silent.remove(host)) {
                LOG.info("{}: the host {} responds", options.name(), host);
            }
            return true;
        } catch (IOException | InterruptedException e) {
            QmpClient failed = clients.remove(host);
            if (failed != null) {
                failed.close();
                further.forEach((client, to) -> {
                    if (to.equals(host)) {
                        client.close();
                    }
                });
            }
            if (silent.add(host)) {
                LOG.warn("{}: the host {} does not respond: {}", options.name(), host, e.getMessage());
            }
            return false;
        }
    }

    private QmpClient clientOf(String host) throws IOException, InterruptedException {
        QmpClient open = clients.get(host);
        if (open != null && open.isOpen()) {
            return open;
        }
        QmpClient fresh = connect(host, new QmpClient.Listener() {
            @Override
            public void event(Event event) {
                if (store.get().server().equals(host)) {
                    serverEvents.accept(event);
                }
            }
        });
        // Another thread may have connected meanwhile.
        QmpClient kept = clients.merge(host, fresh, (other, _) -> other.isOpen() ? other : fresh);
        if (!kept.equals(fresh)) {
            fresh.close();
        }
        return kept;
    }

    /// Returns whether the last exchange with a host has failed.
    boolean isSilent(String host) {
        return silent.contains(host);
    }

    /// Opens a further connection to a host, which the caller closes. It is also closed if an exchange with that host
    /// fails, so its commands need no time-out.
    QmpClient connectUntilSilent(String host) throws IOException, InterruptedException {
        QmpClient client = connect(host, new QmpClient.Listener() {});
        further.keySet().removeIf(it -> !it.isOpen());
        further.put(client, host);
        return client;
    }

    private QmpClient connect(String host, QmpClient.Listener listener) throws IOException, InterruptedException {
        Address monitor = options.monitorOf(host);
        return QmpClient.connect(monitor, TIMEOUT, options.tls().client(monitor), listener);
    }

    @Override
    public void close() {
        clients.values().forEach(QmpClient::close);
        further.keySet().forEach(QmpClient::close);
    }
}
