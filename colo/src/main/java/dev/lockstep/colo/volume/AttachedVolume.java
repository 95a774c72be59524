package dev.lockstep.colo.volume;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.control.command.Command;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.BuildVersion;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.time.Duration;
import java.time.InstantSource;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/// Serves the volume of a pair on a host that has no disk, as `lockstep colo attach` does.
///
/// @hidden
public final class AttachedVolume implements AutoCloseable {
    private final ClientServer server;
    private final Volume volume;
    private final Forwarder forwarder;
    private final CountDownLatch disksKnown = new CountDownLatch(1);

    private final QmpServer monitor = new QmpServer(BuildVersion.qmpVersion(), InstantSource.system());
    private final CountDownLatch quit = new CountDownLatch(1);
    private final String pair;

    private AttachedVolume(List<Peer> nodes, Address export, PairTls tls, Duration clientTimeout) {
        pair = nodes.getFirst().target().export();
        List.of(
                        Command.query("colo-status", "Returns the state of the volume on this host.", _ -> status()),
                        Command.query(
                                "query-status",
                                "Reports `running`.",
                                _ -> Json.object().put("running", true).put("status", "running")),
                        Command.action(
                                "quit",
                                "Disconnects the clients and ends the process.",
                                Command.Nothing.class,
                                _ -> quit.countDown()))
                .forEach(command -> command.register(monitor));
        server = new ClientServer(export, tls, Optional::empty);
        volume = new Volume(server, clientTimeout.toNanos(), this::waitingFor, disksKnown::countDown);
        forwarder = new Forwarder(volume, nodes, false);
    }

    /// Finds the primary, which reports the disks' names and sizes, and then accepts clients.
    ///
    /// @param nodes both nodes of the pair
    /// @param monitor where a QMP monitor listens; null for none
    /// @param clientTimeout how long requests, and this start, wait for a primary
    /// @throws IOException if no node serves the volume in time, or the address cannot be used
    public static AttachedVolume start(
            List<Peer> nodes, Address export, @Nullable Address monitor, PairTls tls, Duration clientTimeout)
            throws IOException, InterruptedException {
        tls.check();
        AttachedVolume attached = new AttachedVolume(nodes, export, tls, clientTimeout);
        try {
            if (monitor != null) {
                Address _ = attached.monitor.listen(monitor, tls.server(monitor));
            }
            attached.listen(clientTimeout);
            return attached;
        } catch (IOException | InterruptedException | RuntimeException e) {
            attached.close();
            throw e;
        }
    }

    private void listen(Duration timeout) throws IOException, InterruptedException {
        forwarder.setEnabled(true);
        forwarder.start();
        if (!disksKnown.await(timeout.toNanos(), TimeUnit.NANOSECONDS)) {
            throw new IOException(
                    "cannot attach the volume: waited %d s for %s; start both nodes with `lockstep colo node` in sync or checkpoint mode"
                            .formatted(timeout.toSeconds(), waitingFor()));
        }
        server.listen();
    }

    /// Also exports a disk as a vhost-user-blk device.
    public void serve(VhostUserSocket socket) throws IOException {
        socket.serve(volume, server, () -> false);
    }

    /// Returns the URI of each disk, with the port that was chosen.
    public List<NbdUri> exports() {
        return server.uris();
    }

    private @Nullable String waitingFor() {
        return forwarder.waitingFor();
    }

    /// Runs a command of the monitor.
    public JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        return monitor.execute(command, arguments);
    }

    /// Waits for the monitor's `quit`.
    public void awaitQuit() throws InterruptedException {
        quit.await();
    }

    /// Returns the state of the volume, with the keys that a node's status has for it.
    private ObjectNode status() {
        String waitingFor = waitingFor();
        ObjectNode json = Json.object()
                .put("name", pair)
                .put("role", "client")
                .put("state", waitingFor == null ? "running" : "waiting")
                .put("primary", forwarder.primary().map(Address::toString).orElse(null))
                .put("canServe", waitingFor == null);
        return json.set(
                "clients", Json.of(new Status.Clients(server.count(), volume.waiting(), waitingFor, volume.isOwner())));
    }

    @Override
    public void close() {
        monitor.close();
        server.close(() -> {
            volume.close();
            forwarder.close();
        });
    }
}
