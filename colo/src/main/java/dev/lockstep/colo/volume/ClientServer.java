package dev.lockstep.colo.volume;

import dev.lockstep.block.clientlib.Answer;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.PairTls;
import dev.lockstep.export.vhost.VhostUserServer;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.server.NbdServer;
import java.io.IOException;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// The NBD server of a host's clients. It knows its connections, so that it can count and end them.
///
/// @hidden
public final class ClientServer implements Exports {
    /// Gives each connection a device of its own.
    @FunctionalInterface
    interface Sessions {
        /// Returns the device for a new connection to an export. It is closed when the connection has ended.
        VolumeClient open(Export export);
    }

    private final PairTls tls;
    private final Supplier<Optional<String>> refusal;
    private final NbdServer server;
    private final Set<Runnable> connections = ConcurrentHashMap.newKeySet();
    private final List<VhostUserServer> devices = new CopyOnWriteArrayList<>();
    private volatile Address address;
    private volatile Exports offered = Exports.of();
    private volatile @Nullable Sessions sessions;

    /// Creates a server that does not listen yet.
    ///
    /// @param refusal returns why new clients are refused at present; it runs on an event loop
    public ClientServer(Address address, PairTls tls, Supplier<Optional<String>> refusal) {
        this.address = address;
        this.tls = tls;
        this.refusal = refusal;
        server = NbdServer.start(this, tls.serverOptions(address));
    }

    /// Sets the exports that new clients get. All connections use the export's root.
    public void offer(List<Export> exports) {
        offer(exports, null);
    }

    /// Sets the exports that new clients get, and the source of each connection's device.
    void offer(List<Export> exports, @Nullable Sessions perConnection) {
        sessions = perConnection;
        offered = Exports.of(exports.toArray(Export[]::new));
        devices.forEach(VhostUserServer::announceSize);
    }

    /// Adds a vhost-user-blk export of one of the disks, which is closed with this server.
    void add(VhostUserServer device) {
        devices.add(device);
    }

    public void listen() throws IOException {
        address = server.listen(address);
    }

    /// Returns the URI of each disk, with the port that was chosen.
    public List<NbdUri> uris() {
        Address bound = address;
        return list().stream()
                .map(export -> new NbdUri(bound, export.name(), tls.uri(bound)))
                .toList();
    }

    /// Returns the number of connections that use an export.
    public int count() {
        return connections.size();
    }

    /// Closes all connections without waiting. Their requests go unanswered.
    public void disconnectAll() {
        connections.forEach(Runnable::run);
    }

    /// Refuses a client instead of failing its requests, because a refused client tries again.
    @Override
    public Answer resolve(String name) {
        return refusal.get().<Answer>map(Refused::new).orElseGet(() -> offered.resolve(name));
    }

    @Override
    public List<Export> list() {
        return offered.list();
    }

    @Override
    public Attachment attach(Export export, Runnable disconnect) {
        connections.add(disconnect);
        // The refusal may have begun, and the connections may have been closed, since the name was resolved.
        if (refusal.get().isPresent()) {
            disconnect.run();
        }
        Sessions current = sessions;
        if (current == null) {
            return new Attachment(export.root(), () -> connections.remove(disconnect));
        }
        VolumeClient client = current.open(export);
        return new Attachment(new Gate(client), () -> {
            connections.remove(disconnect);
            client.close();
        });
    }

    /// Stops listening and ends all connections.
    ///
    /// @param failRequests fails the requests that are waiting, after their clients are gone
    public void close(Runnable failRequests) {
        devices.forEach(VhostUserServer::hangUp);
        server.hangUp();
        failRequests.run();
        server.closeNow();
        try {
            for (VhostUserServer device : devices) {
                device.close();
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }
}
