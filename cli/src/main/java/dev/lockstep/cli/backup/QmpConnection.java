package dev.lockstep.cli.backup;

import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Event;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// A [Server] that is reached over its QMP monitor.
final class QmpConnection implements Server {
    /// Longer than the server's own limit for draining a node, and enough to store large bitmaps.
    private static final Duration ANSWER_TIMEOUT = Duration.ofMinutes(10);

    private static final long POLL_MILLIS = 500;

    /// Opens a connection to a monitor.
    interface Connector {
        QmpClient connect(Address monitor, QmpClient.Listener listener) throws IOException, InterruptedException;
    }

    private final Semaphore changes = new Semaphore(0);
    private final Address monitor;
    private final Connector connector;
    private final QmpClient client;

    QmpConnection(Address monitor, Connector connector) throws IOException, InterruptedException {
        this.monitor = monitor;
        this.connector = connector;
        client = connector.connect(monitor, new QmpClient.Listener() {
            @Override
            public void event(Event event) {
                if (event.name().equals("JOB_STATUS_CHANGE")) {
                    changes.release();
                }
            }
        });
    }

    @Override
    public Address address() {
        return monitor;
    }

    @Override
    public JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        return client.execute(command, arguments, ANSWER_TIMEOUT);
    }

    @Override
    public void awaitChange() throws InterruptedException {
        boolean _ = changes.tryAcquire(POLL_MILLIS, TimeUnit.MILLISECONDS);
        int _ = changes.drainPermits();
    }

    @Override
    public Server connectPeer(Address peer) throws IOException, InterruptedException {
        return new QmpConnection(peer, connector);
    }

    @Override
    public void close() {
        client.close();
    }
}
