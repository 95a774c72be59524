package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.open.Options;
import dev.lockstep.control.node.DiskSwitches;
import dev.lockstep.control.node.StartNodes;
import dev.lockstep.image.DiskAgent;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.Event;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.nio.channels.ByteChannel;
import java.nio.file.Path;
import java.time.Duration;
import java.time.InstantSource;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// Test fixture: a daemon with an NBD server, and a client connected to its monitor.
final class Monitored implements AutoCloseable {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    private final QmpServer server = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
    private final Daemon daemon;
    private final List<Event> events = new CopyOnWriteArrayList<>();
    private final Path nbd;
    private final QmpClient client;

    /// @param directory the directory for the sockets, which also replaces `%s` in a command's arguments
    Monitored(Path directory) throws IOException, InterruptedException {
        this(directory, DiskAgent.Maker.NONE);
    }

    Monitored(Path directory, DiskAgent.Maker agents) throws IOException, InterruptedException {
        daemon = new Daemon(server, agents);
        nbd = directory.resolve("nbd.sock");
        client = QmpClient.connect(
                server.listen(new Address.Unix(directory.resolve("qmp.sock"))), TIMEOUT, new QmpClient.Listener() {
                    @Override
                    public void event(Event event) {
                        events.add(event);
                    }
                });
        JsonNode _ = run("nbd-server-start", "{'addr': {'type': 'unix', 'data': {'path': '%s'}}}".formatted(nbd));
    }

    /// Runs a command.
    ///
    /// @param arguments JSON, with apostrophes for quotation marks
    JsonNode run(String command, String arguments) throws IOException, InterruptedException {
        return client.execute(command, (ObjectNode) Json.parse(arguments.replace('\'', '"')), TIMEOUT);
    }

    /// Runs a command that is expected to fail, and returns the error.
    String refusal(String command, String arguments) {
        return assertThrows(QmpException.class, () -> run(command, arguments)).description();
    }

    /// Removes an export, and waits until it has released its node. The server may not yet have noticed that the
    /// last client has left, and then removes the export in the background.
    void unexport(String id) throws IOException, InterruptedException {
        int earlier = events.size();
        JsonNode _ = run("block-export-del", "{'id': '%s', 'mode': 'hard'}".formatted(id));
        await().pollDelay(Duration.ZERO)
                .pollInterval(Duration.ofMillis(2))
                .until(() -> events.stream()
                        .skip(earlier)
                        .anyMatch(it -> it.name().equals("BLOCK_EXPORT_DELETED")
                                && it.data().path("id").asString().equals(id)));
    }

    /// Connects an NBD client to an export.
    RemoteDevice connect(String export) throws IOException {
        return RemoteDevice.open(RemoteOptions.of(new NbdUri(new Address.Unix(nbd), export)));
    }

    /// Serves the monitor to an additional client.
    void serve(ByteChannel channel) {
        server.serve(channel, "a test");
    }

    DiskSwitches switches() {
        return daemon.switches();
    }

    /// Opens a node as `--blockdev` does.
    void addNode(StartNodes start, Options node) throws IOException, InterruptedException {
        daemon.addNode(start, node, true);
    }

    Graph graph() {
        return daemon.graph();
    }

    /// Returns the events received so far.
    List<Event> events() {
        return events;
    }

    /// Shuts the daemon down once a client has sent `quit`, as the real program does.
    void closeOnQuit() {
        Thread _ = Thread.ofVirtual().start(() -> {
            try {
                daemon.awaitQuit();
                daemon.close();
            } catch (IOException | InterruptedException e) {
                throw new AssertionError(e);
            }
        });
    }

    @Override
    public void close() throws IOException {
        try (server;
                daemon;
                client) {
            // Closed in reverse order.
        }
    }
}
