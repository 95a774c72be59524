package dev.lockstep.qmp;

import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.FailureLog;
import dev.lockstep.nbd.IpFamilies;
import dev.lockstep.nbd.tls.ServerTls;
import dev.lockstep.qmp.ArgumentType.Structure;
import java.io.IOException;
import java.nio.channels.ByteChannel;
import java.nio.channels.Channel;
import java.time.Duration;
import java.time.Instant;
import java.time.InstantSource;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BiConsumer;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// A QMP monitor. Register the commands, then [#listen] on one address or more.
///
/// Every server has `qmp_capabilities`, `query-version`, `query-commands`, `query-qmp-schema` and
/// `query-recent-events`.
public final class QmpServer implements AutoCloseable {
    /// The maximum number of clients. A further client replaces one that has not negotiated, or is
    /// disconnected. A pair uses two connections.
    public static final int CONNECTIONS_MAX = 64;

    /// The limit for the monitor of a host, whose peers connect for hundreds of volumes at once.
    private static final int HOST_CONNECTIONS_MAX = 1024;

    static final String NEGOTIATE = "qmp_capabilities";

    /// The argument of `qmp_capabilities` that selects a volume.
    static final String VOLUME = "volume";

    /// The member of the greeting that marks the monitor of a host.
    static final String HAS_VOLUMES = "volumes";

    /// The member of a host's greeting that shows that a [VolumeSelector] may have an ID.
    static final String HAS_VOLUME_IDS = "volume-ids";

    /// How long closing waits for queued replies, in particular that of `quit`.
    private static final Duration CLOSE_TIMEOUT = Duration.ofMillis(500);

    private static final Logger LOG = LoggerFactory.getLogger(QmpServer.class);

    private final Version version;
    private final InstantSource clock;
    private final Commands commands = new Commands();
    private final RecentEvents recent = new RecentEvents();
    private final Set<String> events = new ConcurrentSkipListSet<>();

    private final Map<String, QmpTunnel.Acceptor> tunnels = new ConcurrentHashMap<>();

    /// Finds the monitor of a volume; null if this is not the monitor of a host.
    private volatile @Nullable Volumes volumes;

    private final AtomicLong changes = new AtomicLong();
    private volatile boolean closed;
    private volatile BiConsumer<String, ObjectNode> eventListener = (_, _) -> {};

    private final Set<ServerConnection> connections = ConcurrentHashMap.newKeySet();
    private final Listeners listeners = new Listeners(this);

    /// Logs the clients that are rejected or disconnected.
    final FailureLog failures = new FailureLog(LOG);

    final FailureLog admission = FailureLog.ofAdmission();

    private final AtomicLong connectionNumber = new AtomicLong();
    private volatile CountDownLatch held = new CountDownLatch(0);

    /// The monitors of the volumes of a host.
    @FunctionalInterface
    public interface Volumes {
        /// Returns the monitor of a volume. It does not block.
        ///
        /// @throws QmpException if there is no such volume
        QmpServer monitorOf(String volume) throws QmpException;
    }

    /// The version that the greeting and `query-version` report.
    public record Version(int major, int minor, int micro) {}

    /// Creates a server that does not listen yet.
    ///
    /// @param clock provides the timestamps of events
    public QmpServer(Version version, InstantSource clock) {
        this.version = version;
        this.clock = clock;
        register(
                NEGOTIATE,
                List.of(Parameter.optional("enable", Parameter.Type.ARRAY)),
                (arguments, caller) -> negotiate(arguments));
        register("query-version", List.of(), (arguments, caller) -> versionJson());
        register("query-commands", List.of(), (arguments, caller) -> commandsJson());
        register("query-qmp-schema", List.of(), (arguments, caller) -> Schema.of(commands.types(), events));
        register("query-recent-events", List.of(), (arguments, caller) -> recent.toJson());
    }

    /// Adds a command. It can be called at any time, also while clients are connected.
    public void register(String name, List<Parameter> parameters, CommandHandler handler) {
        register(new CommandType(name, "", new Structure(name + "-arg", parameters, false)), handler);
    }

    /// Adds a command that has a description and typed arguments.
    public void register(CommandType type, CommandHandler handler) {
        register(type.name(), () -> type, handler);
    }

    /// Adds a command whose type is computed at each use, because computing all types would delay the start.
    public void register(String name, Supplier<CommandType> type, CommandHandler handler) {
        commands.register(name, type, handler);
    }

    /// Lists an event in the schema.
    public void announce(String event) {
        events.add(event);
    }

    /// Offers a [QmpTunnel] under a name.
    public void offerTunnel(String name, QmpTunnel.Acceptor acceptor) {
        tunnels.put(name, acceptor);
    }

    /// Makes this the monitor of a host. A client that passes `volume` to `qmp_capabilities` becomes a client of
    /// that volume's monitor. Call it before [#listen].
    public void offerVolumes(Volumes offered) {
        volumes = offered;
        VolumePolls.register(this, offered);
        SharedConnection.offer(this);
    }

    @Nullable
    Volumes volumes() {
        return volumes;
    }

    /// Makes the next exchange of [VolumePolls] run the lazy polls of this monitor.
    public void markChanged() {
        changes.incrementAndGet();
    }

    long changes() {
        return changes.get();
    }

    boolean isClosed() {
        return closed;
    }

    /// Takes over a client of a host's monitor.
    void adopt(ServerConnection connection) throws QmpException {
        connections.add(connection);
        if (closed || connections.size() > CONNECTIONS_MAX) {
            connections.remove(connection);
            throw new QmpException(
                    closed
                            ? "the volume is being stopped; try again"
                            : "the volume's monitor already has %d clients".formatted(CONNECTIONS_MAX));
        }
    }

    QmpTunnel.@Nullable Acceptor tunnel(String name) {
        return tunnels.get(name);
    }

    /// Returns all commands, sorted by name.
    public List<CommandType> commands() {
        return commands.types();
    }

    /// Accepts clients at an address. A stale Unix socket file is replaced; TCP port 0 selects a
    /// free port.
    ///
    /// @return the address with the actual port
    public Address listen(Address address) throws IOException {
        return listen(address, null);
    }

    /// Accepts clients at an address, over TLS unless `tls` is null.
    public Address listen(Address address, @Nullable ServerTls tls) throws IOException {
        return listen(address, IpFamilies.BOTH, tls);
    }

    /// Accepts clients of the given IP versions at an address.
    public Address listen(Address address, IpFamilies families, @Nullable ServerTls tls) throws IOException {
        // Loading the JSON classes can take half a second on a busy host, which would count against the time-out of
        // the first client.
        byte[] _ = greeting();
        return listeners.listen(address, families, tls);
    }

    /// Sends an event to every client that has negotiated. Never blocks.
    public void event(String name, ObjectNode data) {
        Instant now = clock.instant();
        ObjectNode message = Json.object();
        message.putObject("timestamp").put("seconds", now.getEpochSecond()).put("microseconds", now.getNano() / 1000);
        message.put("event", name);
        if (!data.isEmpty()) {
            message.set("data", data);
        }
        recent.add(message);
        if (!connections.isEmpty()) {
            byte[] line = Json.line(message);
            connections.forEach(connection -> connection.event(line));
        }
        eventListener.accept(name, data);
    }

    /// Also passes each event to a listener, which must not block.
    public void onEvent(BiConsumer<String, ObjectNode> listener) {
        eventListener = listener;
    }

    /// Returns the current number of connections.
    public int connectionCount() {
        return connections.size();
    }

    /// Stops listening, briefly waits for running commands and queued replies, and disconnects all
    /// clients.
    @Override
    public void close() {
        closed = true;
        markChanged();
        listeners.close();
        try {
            for (ServerConnection connection : connections) {
                connection.finish(CLOSE_TIMEOUT);
            }
            listeners.awaitPortsFree(CLOSE_TIMEOUT);
        } catch (InterruptedException e) {
            connections.forEach(ServerConnection::disconnect);
            Thread.currentThread().interrupt();
        }
    }

    void forget(ServerConnection connection) {
        connections.remove(connection);
    }

    /// Delays commands until [#release], so that clients do not see a process that is only partly
    /// started.
    public void hold() {
        held = new CountDownLatch(1);
    }

    /// Lets commands run.
    public void release() {
        held.countDown();
    }

    /// Runs a command from within this process.
    public JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        return run(new Commands.Request(command, arguments), new ThisProcess());
    }

    /// Runs a command for a client whose connection another transport provides.
    public JsonNode execute(String command, ObjectNode arguments, Caller caller)
            throws IOException, InterruptedException {
        return run(new Commands.Request(command, arguments), caller);
    }

    /// The caller of commands that come from within the process.
    private record ThisProcess() implements Caller {
        @Override
        public String description() {
            return "this process";
        }

        @Override
        public int takeDescriptor() {
            return -1;
        }

        @Override
        public void whenGone(Runnable action) {
            // It never disconnects.
        }

        @Override
        public void disconnect() {
            // There is nothing to disconnect.
        }
    }

    JsonNode run(Commands.Request request, Caller caller) throws IOException, InterruptedException {
        held.await();
        return commands.run(request, caller);
    }

    /// Returns the serialized greeting.
    byte[] greeting() {
        ObjectNode greeting = Json.object();
        ObjectNode body = greeting.putObject("QMP");
        body.set("version", versionJson());
        body.putArray("capabilities");
        if (volumes != null) {
            // The previous release reads the last two before it sends a volume's ID or shares a connection.
            body.put(HAS_VOLUMES, true).put(HAS_VOLUME_IDS, true).put(SharedConnection.NAME, true);
        }
        return Json.line(greeting);
    }

    private ObjectNode versionJson() {
        ObjectNode json = Json.object();
        json.putObject("qemu")
                .put("major", version.major())
                .put("minor", version.minor())
                .put("micro", version.micro());
        json.put("package", "lockstep");
        return json;
    }

    private ArrayNode commandsJson() {
        ArrayNode list = Json.array();
        commands.types().forEach(type -> list.addObject().put("name", type.name()));
        return list;
    }

    private static ObjectNode negotiate(ObjectNode arguments) throws QmpException {
        JsonNode enable = arguments.get("enable");
        if (enable != null && !enable.isEmpty()) {
            throw new QmpException("Capability %s is not available: this server has none".formatted(enable.get(0)));
        }
        return Json.object();
    }

    /// Makes room for a new client, or closes its channel and returns true.
    boolean rejectIfFull(Channel client) throws IOException {
        int limit = volumes == null ? CONNECTIONS_MAX : HOST_CONNECTIONS_MAX;
        if (connections.size() < limit || evictClient()) {
            return false;
        }
        failures.warn(
                "limit",
                "rejected a monitor client: %d are already connected; disconnect idle clients".formatted(limit));
        client.close();
        return true;
    }

    /// Serves a client that is already connected, such as one on standard input and output.
    ///
    /// @param channel closed when the client disconnects or the server closes
    /// @param description identifies the client in logs
    public void serve(ByteChannel channel, String description) {
        serve(channel, nextConnectionNumber(), description);
    }

    long nextConnectionNumber() {
        return connectionNumber.incrementAndGet();
    }

    void serve(ByteChannel channel, long number, String description) {
        ServerConnection connection = new ServerConnection(this, channel, number, description);
        connections.add(connection);
        if (closed) {
            // The client was accepted during `close`, which may have missed it.
            connection.disconnect();
        } else {
            connection.start();
        }
    }

    /// Disconnects the oldest client that has not negotiated, so that idle connections cannot lock
    /// others out of the monitor.
    private boolean evictClient() {
        Optional<ServerConnection> silent = connections.stream()
                .filter(connection -> !connection.isNegotiated() && !connection.isTunnel())
                .min(Comparator.comparingLong(ServerConnection::number));
        silent.ifPresent(ServerConnection::disconnect);
        return silent.isPresent();
    }
}
