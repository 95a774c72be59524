package dev.lockstep.cluster.simulation;

import dev.lockstep.cluster.call.Connection;
import dev.lockstep.qmp.Caller;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.runtime.Notifier;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// A connection to the monitor of a simulated host. Each command runs on a thread of that host's process.
///
/// A killed process resets its connections. A machine that is off or cut off is silent until the time-out.
final class SimulatedConnection implements Connection, Caller {
    private static final Duration RETRANSMISSION = Duration.ofSeconds(1);

    private final Site site;
    private final String client;
    private final String server;
    private final SimulatedProcess process;
    private final QmpServer monitor;
    private final Notifier changed = new Notifier();
    private final List<Runnable> whenGone = new ArrayList<>();
    private final Runnable closer = this::close;
    private final Runnable resetter = this::disconnect;
    private final SimulatedProcess owner = Simulator.current().running();
    private boolean closed;
    private boolean reset;
    private boolean gone;

    /// The outcome of a command, once it has reached the client.
    private static final class Reply {
        private @Nullable JsonNode result;
        private @Nullable IOException error;
    }

    SimulatedConnection(Site site, String client, String server, SimulatedProcess process, QmpServer monitor) {
        this.site = site;
        this.client = client;
        this.server = server;
        this.process = process;
        this.monitor = monitor;
        owner.onKill(closer);
        process.onKill(resetter);
    }

    @Override
    public JsonNode execute(String command, ObjectNode arguments, Duration timeout)
            throws IOException, InterruptedException {
        Reply reply = new Reply();
        if (!closed) {
            send(() -> process.start(command, () -> serve(command, arguments, reply)));
        }
        boolean _ = changed.await(() -> closed || reset || reply.result != null || reply.error != null, timeout);
        if (reply.result != null) {
            return reply.result;
        }
        throw Objects.requireNonNullElseGet(
                reply.error,
                () -> new IOException(
                        closed || reset
                                ? "the connection to %s has ended".formatted(server)
                                : "%s did not answer %s in time".formatted(server, command)));
    }

    private void serve(String command, ObjectNode arguments, Reply reply) throws InterruptedException {
        Runnable answer;
        try {
            site.reach(server, Site.Point.REQUEST, command);
            JsonNode result = monitor.execute(command, arguments, this);
            answer = () -> reply.result = result;
        } catch (IOException e) {
            IOException error = e instanceof QmpException ? e : new QmpException(String.valueOf(e.getMessage()));
            answer = () -> reply.error = error;
        }
        try {
            site.reach(server, Site.Point.REPLY, command);
            send(answer);
        } catch (IOException _) {
            disconnect();
        }
    }

    /// Delivers a packet in either direction, once the link allows it.
    private void send(Runnable arrival) {
        Simulator.current().after(site.topology().latency(), () -> deliver(arrival));
    }

    private void deliver(Runnable arrival) {
        if (site.topology().connects(client, server)) {
            arrival.run();
            changed.signal();
        } else if (!closed) {
            Simulator.current().after(RETRANSMISSION, () -> deliver(arrival));
        }
    }

    @Override
    public void close() {
        if (!closed) {
            closed = true;
            owner.removeOnKill(closer);
            process.removeOnKill(resetter);
            changed.signal();
            // The server notices at once, or when its keep-alive probes fail.
            Simulator.current()
                    .after(
                            site.topology().connects(client, server)
                                    ? site.topology().latency()
                                    : Duration.ofSeconds(30),
                            this::end);
        }
    }

    private void end() {
        gone = true;
        whenGone.forEach(action -> process.start("disconnected", action::run));
        whenGone.clear();
    }

    @Override
    public String description() {
        return client;
    }

    @Override
    public void whenGone(Runnable action) {
        if (gone) {
            action.run();
        } else {
            whenGone.add(action);
        }
    }

    @Override
    public boolean hasLeft() {
        return gone;
    }

    @Override
    public void disconnect() {
        send(() -> reset = true);
        end();
    }
}
