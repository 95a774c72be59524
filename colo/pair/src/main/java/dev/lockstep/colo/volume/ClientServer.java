package dev.lockstep.colo.volume;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.export.vhost.VhostUserServer;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.MetaContext;
import dev.lockstep.nbd.NbdUri;
import java.io.IOException;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// The exports of one volume for a host's clients. It knows its connections, so that it can count and end them.
public final class ClientServer implements Exports {
    /// Follows the name of a [reserved][SharedServer#setReservations] volume, for the client that may use it.
    public static final String RESERVED = "/reserved";

    /// Follows the name of a disk with a [ClientLayer], for the unlisted export of its stored bytes. A reservation
    /// does not apply to that export.
    public static final String ENCRYPTED = "/encrypted";

    /// An attached connection.
    ///
    /// @param client its device below any layer; null if all connections use the export's root
    record Connection(Attachment attachment, @Nullable VolumeClient client) {}

    /// Gives each connection a device of its own.
    @FunctionalInterface
    interface Sessions {
        /// Returns the device for a new connection to an export. It is closed when the connection has ended.
        VolumeClient open(Export export, WriterProcesses.Origin origin);
    }

    private final String volume;
    private final boolean readOnly;
    private final ReadOnlyExports readOnlyExports = new ReadOnlyExports();
    private final Supplier<Optional<String>> refusal;
    private final SharedServer server;

    /// What ends each connection, and the export that it was given.
    private final Map<Runnable, Export> connections = new ConcurrentHashMap<>();

    /// Set before the connection leaves [#connections], so that whoever sees the count drop also sees this.
    private final AtomicBoolean wasCutOff = new AtomicBoolean();

    private final List<VhostUserServer> devices = new CopyOnWriteArrayList<>();

    /// The exports below the layer, which have the same names as those that are offered.
    private volatile Exports stored = Exports.of();

    private volatile Exports offered = Exports.of();
    private volatile @Nullable ClientLayer layer;
    private volatile @Nullable Sessions sessions;
    private volatile boolean hasHungUp;

    /// Adds a volume without exports to a server.
    ///
    /// @param refusal returns why new clients are refused at present; it runs on an event loop
    public ClientServer(SharedServer server, String volume, Supplier<Optional<String>> refusal) {
        this(server, volume, false, refusal);
    }

    /// Adds a volume that may be read-only. Such a volume can be filled only while it is reserved.
    ClientServer(SharedServer server, String volume, boolean readOnly, Supplier<Optional<String>> refusal) {
        this.readOnly = readOnly;
        this.server = server;
        this.volume = volume;
        this.refusal = refusal;
        server.add(volume, this);
    }

    /// Sets the exports that new clients get. All connections use the export's root.
    public void offer(List<Export> exports) {
        offer(exports, null);
    }

    /// Sets the exports that new clients get, and the source of each connection's device.
    void offer(List<Export> exports, @Nullable Sessions perConnection) {
        sessions = perConnection;
        stored = Exports.of(exports.toArray(Export[]::new));
        offered = Exports.of(exports.stream().map(this::aboveLayer).toArray(Export[]::new));
        devices.forEach(VhostUserServer::announceSize);
    }

    /// Puts a layer above all exports. It must be set before the first [#offer].
    void setLayer(ClientLayer next) {
        if (!list().isEmpty()) {
            throw new IllegalStateException("the volume '%s' is served already".formatted(volume));
        }
        layer = next;
    }

    private Export aboveLayer(Export export) {
        ClientLayer current = layer;
        if (current == null) {
            return export;
        }
        Gate root = new Gate(current.over(export.name(), export.root()));
        return new Export(
                export.name(), "", root, false, 1, false, List.of(MetaContext.allocation(root)), export.statistics());
    }

    /// Returns the exports below any layer.
    List<Export> listStored() {
        return stored.list();
    }

    /// Adds a vhost-user-blk export of one of the disks, which is closed with this server.
    void add(VhostUserServer device) {
        devices.add(device);
    }

    boolean isReadOnly() {
        return readOnly;
    }

    boolean hasHungUp() {
        return hasHungUp;
    }

    @Nullable
    Path writersFile() {
        return server.writersFile(volume);
    }

    public void listen() throws IOException {
        Address _ = server.listen();
    }

    /// Returns the URI of each disk, with the port that was chosen.
    public List<NbdUri> uris() {
        return list().stream().map(export -> server.uri(export.name())).toList();
    }

    /// Returns the number of connections that use an export.
    public int count() {
        return connections.size();
    }

    /// Whether a connection has ended without `NBD_CMD_DISC` since the last call.
    public boolean takeCutOff() {
        return wasCutOff.getAndSet(false);
    }

    /// Closes all connections without waiting. Their requests go unanswered.
    public void disconnectAll() {
        connections.keySet().forEach(Runnable::run);
    }

    /// Closes the connections that were given a smaller size than new ones are, without waiting.
    public void disconnectOutdated() {
        connections.forEach((disconnect, given) -> {
            if (list().stream()
                    .anyMatch(now -> now.name().equals(given.name())
                            && now.root().size() > given.root().size())) {
                disconnect.run();
            }
        });
    }

    /// Refuses a client instead of failing its requests, because a refused client tries again.
    @Override
    public Answer resolve(String name) {
        MountName mount = MountName.parse(name);
        if (mount != null) {
            Answer answer = resolve(mount.disk());
            return answer instanceof Found(Export it) ? new Found(it.withName(name)) : answer;
        }
        ClientLayer current = layer;
        if (current != null && name.endsWith(ENCRYPTED)) {
            return refusal.get().<Answer>map(Refused::new).orElseGet(() -> resolveEncrypted(name));
        }
        Optional<String> reservation = server.reservation(volume);
        boolean isAdmitted = reservation.isPresent() && name.equals(volume + RESERVED);
        return refusal.get()
                .or(() -> current == null ? Optional.empty() : current.refusal())
                .or(() -> reservation.filter(_ -> !isAdmitted))
                .<Answer>map(Refused::new)
                .orElseGet(() -> readOnly && !isAdmitted
                        ? readOnlyExports.resolve(offered, name)
                        : offered.resolve(isAdmitted ? volume : name));
    }

    private Answer resolveEncrypted(String name) {
        Answer answer = stored.resolve(name.substring(0, name.length() - ENCRYPTED.length()));
        return answer instanceof Found(Export it) ? new Found(it.withName(name)) : answer;
    }

    @Override
    public List<Export> list() {
        return offered.list();
    }

    @Override
    public Attachment attach(Export export, Runnable disconnect) {
        return connect(export, disconnect, WriterProcesses.Origin.UNKNOWN).attachment();
    }

    @Override
    public Attachment attach(Export export, Runnable disconnect, Peer peer) {
        MountName mount = MountName.parse(export.name());
        var origin = new WriterProcesses.Origin(peer::process, peer::hasDisconnectedCleanly, peer::hasHungUp, mount);
        return connect(mount == null ? export : export.withName(mount.disk()), disconnect, origin)
                .attachment();
    }

    Connection connect(Export export, Runnable disconnect, WriterProcesses.Origin origin) {
        connections.put(disconnect, export);
        // The refusal may have begun, and the connections may have been closed, since the name was resolved.
        if (refusal.get().isPresent()) {
            disconnect.run();
        }
        Runnable leave = () -> {
            if (!origin.hasClosedCleanly().getAsBoolean()) {
                wasCutOff.set(true);
            }
            connections.remove(disconnect);
        };
        Sessions current = sessions;
        if (current == null) {
            return new Connection(new Attachment(export.root(), leave), null);
        }
        ClientLayer above = export.name().endsWith(ENCRYPTED) ? null : layer;
        VolumeClient client =
                current.open(above == null ? export : ((Found) stored.resolve(export.name())).export(), origin);
        BlockDevice device = above == null ? client : above.over(export.name(), new Gate(client));
        Runnable detach = () -> {
            leave.run();
            client.close();
        };
        return new Connection(new Attachment(ReadOnlyExports.gate(export, device), detach), client);
    }

    /// Refuses new clients, and disconnects the present ones. Their requests go unanswered.
    void hangUp() {
        hasHungUp = true;
        devices.forEach(VhostUserServer::hangUp);
        server.hangUp(volume);
    }

    /// Leaves the server and ends all connections.
    ///
    /// @param failRequests fails the requests that are waiting, after their clients are gone
    public void close(Runnable failRequests) {
        hangUp();
        failRequests.run();
        server.remove(volume);
        try {
            for (VhostUserServer device : devices) {
                device.close();
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }
}
