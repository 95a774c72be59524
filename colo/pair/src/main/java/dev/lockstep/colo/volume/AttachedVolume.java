package dev.lockstep.colo.volume;

import dev.lockstep.block.Shutdown;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.link.VolumeIdentity;
import dev.lockstep.control.command.Command;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.BuildVersion;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.time.Duration;
import java.time.InstantSource;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CountDownLatch;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// Serves the volume of a pair on a host that has no disk, as `lockstep colo attach` does.
public final class AttachedVolume implements AutoCloseable {
    /// The client time-out with which requests wait for as long as a primary holds them. The start waits two minutes.
    public static final Duration NO_TIMEOUT = Duration.ofNanos(Long.MAX_VALUE);

    private static final Duration START_TIMEOUT = Duration.ofMinutes(2);

    /// How long the start waits for a primary before a node with another key ends it.
    private static final Duration KEY_CHECK_INTERVAL = Duration.ofSeconds(1);

    private final HostVolume volume;

    private final QmpServer monitor = new QmpServer(BuildVersion.qmpVersion(), InstantSource.system());
    private final CountDownLatch quit = new CountDownLatch(1);

    private AttachedVolume(String name, Address export, PairTls tls, Duration clientTimeout) {
        volume = new HostVolume(
                name, VolumeIdentity.NONE, "", SharedServer.forOneVolume(export, tls), tls, clientTimeout.toNanos());
        volume.commands(() -> null).forEach(command -> command.register(monitor));
        Command.action(
                        "quit",
                        "Disconnects the clients and ends the process.",
                        Command.Nothing.class,
                        _ -> quit.countDown())
                .register(monitor);
    }

    /// Finds the primary, which reports the disks' names and sizes, and then accepts clients.
    ///
    /// @param nodes both nodes of a pair, or at least one member of a volume, which reports the others
    /// @param monitor where a QMP monitor listens; null for none
    /// @param key null if the volume is not encrypted
    /// @param clientTimeout how long requests, and this start, wait for a primary
    /// @throws IOException if no node serves the volume in time, or the address cannot be used
    public static AttachedVolume start(
            List<Peer> nodes,
            Address export,
            @Nullable Address monitor,
            PairTls tls,
            @Nullable EncryptionKey key,
            Duration clientTimeout)
            throws IOException, InterruptedException {
        return start(nodes, export, monitor, tls, key, clientTimeout, UnaryOperator.identity());
    }

    /// Starts a volume with a [Forwarder#routing].
    static AttachedVolume start(
            List<Peer> nodes,
            Address export,
            @Nullable Address monitor,
            PairTls tls,
            @Nullable EncryptionKey key,
            Duration clientTimeout,
            UnaryOperator<Peer> routing)
            throws IOException, InterruptedException {
        tls.check();
        AttachedVolume attached = new AttachedVolume(nodes.getFirst().target().export(), export, tls, clientTimeout);
        attached.volume.forwarder().routing = routing;
        Optional.ofNullable(key).ifPresent(attached.volume::encrypt);
        try {
            if (monitor != null) {
                Address _ = attached.monitor.listen(monitor, tls.server(monitor));
            }
            attached.listen(nodes, clientTimeout.equals(NO_TIMEOUT) ? START_TIMEOUT : clientTimeout);
            return attached;
        } catch (IOException | InterruptedException | RuntimeException e) {
            attached.close();
            throw e;
        }
    }

    private void listen(List<Peer> nodes, Duration timeout) throws IOException, InterruptedException {
        volume.forward();
        volume.forwarder().addCandidates(nodes);
        long begin = System.nanoTime();
        while (!volume.awaitServing(KEY_CHECK_INTERVAL)) {
            if (volume.forwarder().hasFoundOtherKey()) {
                throw new IOException("cannot attach the volume: it needs "
                        + volume.forwarder().waitingFor());
            }
            if (System.nanoTime() - begin > timeout.toNanos()) {
                throw new IOException(
                        "cannot attach the volume: waited %d s for %s; start both nodes with `lockstep colo node` in sync or checkpoint mode"
                                .formatted(
                                        timeout.toSeconds(), volume.forwarder().waitingFor()));
            }
        }
        volume.clients().listen();
    }

    /// Also exports a disk as a vhost-user-blk device.
    public void serve(VhostUserSocket socket) throws IOException {
        socket.serve(volume);
    }

    /// Returns the URI of each disk, with the port that was chosen.
    public List<NbdUri> exports() {
        return volume.clients().uris();
    }

    /// Runs a command of the monitor.
    public JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        return monitor.execute(command, arguments);
    }

    /// Waits for the monitor's `quit`.
    public void awaitQuit() throws InterruptedException {
        quit.await();
    }

    /// Closes the volume after the primary has flushed the clients' writes.
    ///
    /// @throws IOException if no primary confirms that in time
    public void stop() throws IOException {
        monitor.close();
        Shutdown.run("the attached volume", Map::of, volume::flushAndClose);
    }

    @Override
    public void close() {
        monitor.close();
        volume.close(() -> {});
    }
}
