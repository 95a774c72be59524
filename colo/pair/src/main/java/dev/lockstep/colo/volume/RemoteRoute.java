package dev.lockstep.colo.volume;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.link.HostLink;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.MemberStatus.Condition;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.protocol.LinkJson;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.function.BooleanSupplier;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// A route to the primary on another host. It connects on demand, with one NBD connection per disk for
/// reads and one for writes.
final class RemoteRoute implements Route, AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");
    private static final Duration CONNECT_TIMEOUT = Duration.ofSeconds(3);

    /// How long the primary may take to drain the previous writer, or to switch over.
    private static final Duration COMMAND_TIMEOUT = Duration.ofSeconds(30);

    /// After this time a request is sent again on a new connection, even if the primary's monitor answers.
    private static final Duration REQUEST_TIMEOUT = Duration.ofSeconds(30);

    private static final Duration RESYNC_POLL = Duration.ofSeconds(1);

    private final Candidate node;
    private final VolumeProtocol.Offer offer;
    private final boolean takesPrimaryRole;

    /// Lets one thread at a time connect for reads.
    private final Semaphore connecting = new Semaphore(1);

    private final Map<Integer, Gate> readers = new ConcurrentHashMap<>();

    /// The token of each connection for writes.
    private final Map<Gate, Nonce> writers = new ConcurrentHashMap<>();

    private final Set<QmpClient> commands = ConcurrentHashMap.newKeySet();
    private volatile boolean closed;

    RemoteRoute(Candidate node, VolumeProtocol.Offer offer, boolean takesPrimaryRole) {
        this.node = node;
        this.offer = offer;
        this.takesPrimaryRole = takesPrimaryRole;
    }

    Peer peer() {
        return node.peer;
    }

    Nonce token() {
        return offer.token();
    }

    Identity identity() {
        return offer.identity();
    }

    @Override
    public boolean isLocal() {
        return false;
    }

    @Override
    public BlockDevice reader(int disk) throws BlockException {
        Gate open = readers.get(disk);
        if (open != null && !isLost(open)) {
            return open;
        }
        connecting.acquireUninterruptibly();
        try {
            open = readers.get(disk);
            if (open == null || isLost(open)) {
                if (open != null) {
                    release(open);
                }
                open = HostLink.inTurn(peer(), () -> connect(offer.token(), disk));
                readers.put(disk, open);
                requireOpen();
            }
            return open;
        } finally {
            connecting.release();
        }
    }

    @Override
    public Writer openWriter(String host, Nonce group, long heldTerm) throws BlockException {
        releaseAll(writers.keySet());
        return HostLink.inTurn(peer(), () -> acquire(host, group, heldTerm));
    }

    @Override
    public void writersLeft() {
        releaseAll(writers.keySet());
    }

    private Writer acquire(String host, Nonce group, long heldTerm) throws BlockException {
        try {
            ObjectNode arguments = Json.object()
                    .put("token", offer.token().toString())
                    .put("group", group.toString())
                    .put("term", heldTerm)
                    .put("host", host);
            JsonNode reply = execute(VolumeProtocol.ACQUIRE, arguments);
            if (reply.path("fenced").asBoolean()) {
                throw PrimaryVolume.fenced(peer().target().export());
            }
            if (reply.path("revoked").asBoolean()) {
                throw new BlockException(Kind.DENIED, ClientGroup.REVOKED);
            }
            Nonce token = LinkJson.nonce(reply, "write-token");
            List<Gate> disks = new ArrayList<>();
            for (int disk = 0; disk < offer.disks().size(); disk++) {
                disks.add(connect(token, disk));
                writers.put(disks.getLast(), token);
            }
            requireOpen();
            return new Writer(LinkJson.integer(reply, "term"), disks);
        } catch (BlockException e) {
            throw e;
        } catch (IOException | InterruptedException e) {
            throw new BlockException(
                    Kind.GONE, "cannot acquire the volume at %s: %s".formatted(peer().monitor(), e.getMessage()), e);
        }
    }

    /// Runs a command on a connection of its own, which the end of the route closes.
    private JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        requireOpen();
        try (QmpClient client = node.connect()) {
            commands.add(client);
            try {
                requireOpen();
                return client.execute(command, arguments, COMMAND_TIMEOUT);
            } finally {
                commands.remove(client);
            }
        }
    }

    /// Only a new owner, or one that has outlived a restart of this node, moves the role. An operator's later
    /// switchover therefore stays in effect.
    @Override
    public void ownerArrived(String host, BooleanSupplier isOwner) {
        if (takesPrimaryRole) {
            Thread.ofVirtual().name("colo-follow-writer").start(() -> takePrimaryRole(host, isOwner));
        }
    }

    /// A primary rejects a switchover while this node resynchronises, so the request waits for that. The wait outlives
    /// the route, and ends when the owner or the primary changes.
    private void takePrimaryRole(String host, BooleanSupplier isOwner) {
        try {
            while (isOwner.getAsBoolean() && node.isLastPrimary()) {
                if (isInSync(host)) {
                    requestSwitchover(host);
                    return;
                }
                Time.sleep(RESYNC_POLL);
            }
        } catch (IOException | InterruptedException e) {
            LOG.warn(
                    "the primary role did not follow the writer to this host: {}; requests stay forwarded",
                    e.getMessage());
        }
    }

    /// Whether the primary responds, and reports this host's replica as in sync.
    private boolean isInSync(String host) throws InterruptedException {
        try (QmpClient client = node.connect()) {
            JsonNode status = client.execute("colo-status", Json.object(), COMMAND_TIMEOUT);
            if (host.isEmpty()) {
                return status.path("state").asString("").equals(State.RUNNING.label());
            }
            return status.path("members")
                    .valueStream()
                    .filter(member -> member.path("name").asString("").equals(host))
                    .anyMatch(member -> member.path("state").asString("").equals(Condition.IN_SYNC.label()));
        } catch (IOException _) {
            return false;
        }
    }

    /// Uses a connection that outlives the route, because the switchover ends the route.
    private void requestSwitchover(String host) throws IOException, InterruptedException {
        ObjectNode arguments = host.isEmpty() ? Json.object() : Json.object().put("to", host);
        try (QmpClient client = node.connect()) {
            JsonNode _ = client.execute("colo-switchover", arguments, COMMAND_TIMEOUT);
        }
    }

    private Gate connect(Nonce token, int disk) throws BlockException {
        requireOpen();
        try {
            return new Gate(RemoteDevice.open(
                    peer().options(token + "/" + disk).withDeadlines(CONNECT_TIMEOUT, REQUEST_TIMEOUT)));
        } catch (BlockException e) {
            throw new BlockException(Kind.GONE, e.getMessage(), e);
        }
    }

    private void requireOpen() throws BlockException {
        if (closed) {
            close();
            throw new BlockException(Kind.GONE, "%s is no longer the primary".formatted(peer().monitor()));
        }
    }

    private static boolean isLost(Gate connection) {
        return connection.failure() != null || ((RemoteDevice) connection.device()).failure() != null;
    }

    /// An error is the primary's answer if the connection is intact and the primary still offers its export.
    @Override
    public boolean confirmsFailure(BlockDevice device, BlockException error) {
        Gate connection = (Gate) device;
        // The requests of a lost connection fail before the device records the loss. NBD has no such error codes.
        if (closed || error.kind() == Kind.GONE || error.kind() == Kind.TIMEOUT || isLost(connection)) {
            return false;
        }
        Nonce writeToken = writers.get(connection);
        return node.pollNow(this)
                        .filter(now -> now.token().equals(offer.token()))
                        .filter(now -> writeToken == null || now.writeToken().equals(Optional.of(writeToken)))
                        .isPresent()
                && !isLost(connection);
    }

    private static void releaseAll(Collection<Gate> connections) {
        for (Iterator<Gate> each = connections.iterator(); each.hasNext(); ) {
            release(each.next());
            each.remove();
        }
    }

    /// Fails a connection's requests, and closes it in the background when they have ended.
    private static void release(Gate connection) {
        connection.fail(new BlockException(Kind.GONE, "the connection to the primary was closed"));
        Thread.ofVirtual().name("colo-release").start(() -> {
            connection.drain();
            ((RemoteDevice) connection.device()).close();
        });
    }

    /// Fails all requests. It does not block.
    @Override
    public void close() {
        closed = true;
        releaseAll(readers.values());
        releaseAll(writers.keySet());
        commands.forEach(QmpClient::close);
    }
}
