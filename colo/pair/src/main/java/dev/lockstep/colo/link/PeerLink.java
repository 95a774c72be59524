package dev.lockstep.colo.link;

import dev.lockstep.block.text.ShellWords;
import dev.lockstep.colo.machine.DiskContent;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.protocol.KeyTag;
import dev.lockstep.colo.protocol.LinkProtocol;
import dev.lockstep.qmp.ErrorClass;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.net.SocketTimeoutException;
import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The connections to one peer's monitor. The one for requests is opened on demand and kept. The one for
/// the heartbeat is opened before a join, and handed over when the session begins.
final class PeerLink implements AutoCloseable {
    /// Why a session does not begin, or ends at once, when another resync has replaced its link.
    static final String REPLACED = "another secondary was chosen meanwhile";

    /// A peer that has just started on a busy host needs seconds to answer, above all with TLS.
    private static final Duration CONNECT_TIMEOUT = Duration.ofSeconds(8);

    /// The peer opens three connections before it replies.
    private static final Duration PREPARE_TIMEOUT = CONNECT_TIMEOUT.multipliedBy(3);

    /// A primary that is starting repeats its query at once while the peer checks its disks.
    private static final Duration CHECK_PAUSE = Duration.ofMillis(500);

    private final Peer peer;
    private final Duration ioTimeout;
    private final PeerConnection.Host host;

    /// Lets one thread at a time connect.
    private final Semaphore connecting = new Semaphore(1);

    private final AtomicReference<@Nullable Heartbeat> heartbeat = new AtomicReference<>();

    /// The connection for requests at the time of [#connectAhead]; null after the next join.
    private final AtomicReference<@Nullable QmpClient> connectedAhead = new AtomicReference<>();

    /// This node's size of each disk that was larger on the peer at the last query before a join.
    private volatile Map<String, Long> largerOnPeer = Map.of();

    /// The last comparison since the last session; null if there is none.
    private final AtomicReference<@Nullable PeerComparison> comparison = new AtomicReference<>();

    private volatile @Nullable QmpClient client;
    private volatile boolean closed;

    PeerLink(Peer peer, Duration ioTimeout, PeerConnection.Host host) {
        this.peer = peer;
        this.ioTimeout = ioTimeout;
        this.host = host;
    }

    Peer peer() {
        return peer;
    }

    /// Sends a request and waits for the reply.
    ///
    /// @throws QmpException if the peer rejects it, or is not the node that was meant
    /// @throws IOException if the peer was not reached, or its reply was lost
    Message.Reply ask(Message.Request request) throws IOException, InterruptedException {
        return switch (request) {
            case Message.Query query -> query(query);
            case Message.Grow(String disk, long bytes) -> {
                grow(disk, bytes);
                yield new Message.Acknowledged();
            }
            case Message.Join _ when heartbeat.get() == null -> throw new IOException(REPLACED);
            case Message.Join join -> {
                shrink(join);
                Message.Reply joined = LinkProtocol.decodeReply(join, execute(LinkProtocol.encode(join)));
                replaceComparison(null);
                yield joined;
            }
            default -> LinkProtocol.decodeReply(request, execute(LinkProtocol.encode(request)));
        };
    }

    /// Asks for the peer's record. A join changes what is stored, so sizes and addresses are checked before it.
    private Message.Reply query(Message.Query query) throws IOException, InterruptedException {
        JsonNode value = execute(LinkProtocol.encode(query));
        LinkProtocol.Common ours = host.common(peer.target().export());
        LinkProtocol.Common theirs = LinkProtocol.common(value);
        KeyTag key = KeyTag.in(ours.name());
        if (!key.equals(KeyTag.in(theirs.name()))) {
            throw new QmpException(
                    "the node at %s %s".formatted(peer.monitor(), key.describeOther(KeyTag.in(theirs.name()))));
        }
        if (!theirs.names().equals(ours.names())) {
            throw new QmpException(
                    ("the secondary at %s belongs to the pair '%s', not to '%s'; both nodes need the same"
                                    + " --name, and disks with the same names and order")
                            .formatted(peer.monitor(), theirs.name(), ours.name()));
        }
        Message.Known known = (Message.Known) LinkProtocol.decodeReply(query, value);
        if (query.source().isPresent() && !query.source().get().mayFill(known)) {
            DiskContent found = examine(query.source().get(), known, value);
            known = (Message.Known)
                    LinkProtocol.decodeReply(query, LinkProtocol.withContent((ObjectNode) value, found));
            if (!query.source().get().mayFill(known)) {
                // No join follows, and a peer that may not be overwritten keeps its size.
                return known;
            }
        }
        if (query.joining()) {
            requireSizes(ours.disks(), theirs.disks(), value.path("shrinks").asBoolean());
            if (!isConnectedAhead()) {
                openHeartbeat();
            }
            host.merge(known);
        }
        return known;
    }

    /// Begins or continues the comparison of the disks that are unproven on either node, and returns its result so far.
    private DiskContent examine(DiskContent source, Message.Known known, JsonNode reply)
            throws IOException, InterruptedException {
        PeerComparison current = comparison.get();
        if (current == null || !current.appliesTo(known)) {
            if (known.content() == DiskContent.CHECKING) {
                LockSupport.parkNanos(CHECK_PAUSE.toNanos());
                return DiskContent.CHECKING;
            }
            Set<String> disks = new HashSet<>(source == DiskContent.OWN ? Set.of() : host.unprovenDisks());
            if (known.content() == DiskContent.DATA) {
                disks.addAll(LinkProtocol.unprovenDisks(reply));
            }
            current = PeerComparison.start(
                    known,
                    disks,
                    host,
                    (disk, from, end) -> LinkProtocol.piece(execute(LinkProtocol.queryPiece(disk, from, end))));
            replaceComparison(current);
        }
        return current.await();
    }

    /// Counts the disks of the peer's present process as expendable.
    void giveUpData() throws IOException, InterruptedException {
        Message.Known known = (Message.Known) query(Message.Query.RECORD_ONLY);
        replaceComparison(PeerComparison.waived(known));
    }

    private void replaceComparison(@Nullable PeerComparison next) {
        PeerComparison former = comparison.getAndSet(next);
        if (former != null) {
            former.cancel();
        }
    }

    private void openHeartbeat() throws IOException, InterruptedException {
        if (connect().isHost()) {
            // A host publishes its own addresses, so its target needs no check.
            replaceHeartbeat(new Heartbeat(peer, host));
            return;
        }
        peer.requireTarget(ioTimeout);
        replaceHeartbeat(new Heartbeat(peer, CONNECT_TIMEOUT, host));
    }

    /// Opens and closes a connection to each of the peer's addresses.
    void testAddresses() throws IOException, InterruptedException {
        peer.connect(CONNECT_TIMEOUT, new QmpClient.Listener() {}).close();
        peer.requireTarget(CONNECT_TIMEOUT);
    }

    /// Checks the peer's target and opens both connections, so that the next join need not.
    void connectAhead() throws IOException, InterruptedException {
        QmpClient connection = connect();
        openHeartbeat();
        connectedAhead.set(connection);
    }

    /// Whether [#connectAhead] has run since the last join, and neither connection has been lost since.
    private boolean isConnectedAhead() {
        QmpClient then = connectedAhead.getAndSet(null);
        Heartbeat unused = heartbeat.get();
        return then != null && then.isOpen() && unused != null && unused.isOpen();
    }

    /// Asks the peer to call [#connectAhead].
    void announceSwitchover() throws IOException, InterruptedException {
        JsonNode _ = connect().execute(LinkProtocol.PREPARE, Json.object(), PREPARE_TIMEOUT);
    }

    /// Grows a disk that is smaller on the peer, and notes those that are larger.
    ///
    /// @param shrinks whether the peer can take this node's size. Otherwise only a single disk may be larger there,
    ///     because one of several moves the following ones
    private void requireSizes(Map<String, Long> ours, Map<String, Long> theirs, boolean shrinks)
            throws IOException, InterruptedException {
        Map<String, Long> larger = new HashMap<>();
        for (Map.Entry<String, Long> disk : ours.entrySet()) {
            long there = theirs.getOrDefault(disk.getKey(), 0L);
            String differ = "the disks differ in size: %d bytes here, %d on the secondary at %s"
                    .formatted(disk.getValue(), there, peer.monitor());
            if (there > disk.getValue() && shrinks) {
                larger.put(disk.getKey(), disk.getValue());
            } else if (there > disk.getValue() && theirs.size() > 1) {
                throw new QmpException("%s; `lockstep colo resize --disk %s %d` grows this one"
                        .formatted(differ, ShellWords.quoted(disk.getKey()), there));
            }
            if (there < disk.getValue()) {
                host.markOutOfSync(disk.getKey(), there);
                try {
                    grow(disk.getKey(), disk.getValue());
                } catch (QmpException e) {
                    throw new QmpException(differ + ", which does not grow: " + e.description());
                }
                throw new IOException("the secondary's disk was smaller and has been grown; it needs a resync");
            }
        }
        if (!larger.isEmpty() && ours.size() > 1) {
            // The peer's marks refer to other offsets.
            for (String disk : ours.keySet()) {
                host.markOutOfSync(disk, 0);
            }
        }
        largerOnPeer = larger;
    }

    /// Gives the peer this node's sizes. The requests carry the join, so that a peer that rejects it keeps its size.
    private void shrink(Message.Join join) throws IOException, InterruptedException {
        for (Map.Entry<String, Long> disk : largerOnPeer.entrySet()) {
            LinkProtocol.Call call = LinkProtocol.encode(join);
            call.arguments().set("shrink", LinkProtocol.size(disk.getKey(), disk.getValue()));
            JsonNode _ = execute(call);
        }
    }

    /// Has the peer zero the range that a disk is to gain, in steps that do not delay the session's requests.
    void prepareGrowth(String disk, long bytes) throws IOException, InterruptedException {
        LinkProtocol.Call step = new LinkProtocol.Call(LinkProtocol.PREPARE_GROWTH, LinkProtocol.size(disk, bytes));
        try {
            while (!execute(step).path("done").asBoolean(true)) {
                // Each step zeroes a piece.
            }
        } catch (QmpException e) {
            throw new QmpException("the secondary at %s cannot grow: %s".formatted(peer.monitor(), e.description()));
        }
    }

    private void grow(String disk, long bytes) throws IOException, InterruptedException {
        if (diskSize(disk, bytes) < bytes) {
            throw new IOException("%s did not grow its disk".formatted(peer.monitor()));
        }
    }

    /// Returns the size of a disk of the peer, after asking it for at least `bytes`.
    long diskSize(String disk, long bytes) throws IOException, InterruptedException {
        // The command is also the operator's, so it counts the client's bytes.
        int header = KeyTag.in(host.common(peer.target().export()).name()).headerBytes();
        return header
                + execute(LinkProtocol.encode(new Message.Grow(disk, bytes - header)))
                        .path("size")
                        .asLong();
    }

    /// Runs a command on the peer's monitor.
    JsonNode execute(LinkProtocol.Call call) throws IOException, InterruptedException {
        QmpClient connection = connect();
        try {
            return connection.execute(call.name(), call.arguments(), ioTimeout);
        } catch (SocketTimeoutException e) {
            // The peer's host may have restarted without closing the connection.
            connection.close();
            throw e;
        } catch (QmpException e) {
            if (e.errorClass() == ErrorClass.COMMAND_NOT_FOUND && connection.isHost()) {
                // The connection was made before the host had started its replica, and would never reach it.
                connection.close();
                throw new IOException(
                        "the host at %s does not run a replica of this volume".formatted(peer.monitor()), e);
            }
            throw e;
        }
    }

    private QmpClient connect() throws IOException, InterruptedException {
        connecting.acquire();
        try {
            QmpClient current = client;
            if (!closed && (current == null || !current.isOpen())) {
                HostLink.requireReachable(peer);
                current = HostLink.connect(peer, CONNECT_TIMEOUT);
                client = current;
            }
            if (closed || current == null) {
                close();
                throw new IOException("the link to " + peer.monitor() + " was closed");
            }
            return current;
        } catch (IOException e) {
            // Only a refused connection has a cause. A peer that answers need not be started.
            String advice = e.getCause() == null ? "" : "; start the peer, or correct the address";
            throw new IOException("the peer's monitor is unreachable: " + e.getMessage() + advice, e);
        } finally {
            connecting.release();
        }
    }

    /// Returns the heartbeat for a session that begins; null if the session began over another link. The
    /// caller closes it.
    @Nullable
    Heartbeat takeHeartbeat() {
        return heartbeat.getAndSet(null);
    }

    private void replaceHeartbeat(@Nullable Heartbeat next) {
        Heartbeat unused = heartbeat.getAndSet(next);
        if (unused != null) {
            unused.close();
        }
        if (closed && next != null) {
            replaceHeartbeat(null);
        }
    }

    @Override
    public void close() {
        closed = true;
        QmpClient current = client;
        if (current != null) {
            current.close();
        }
        replaceHeartbeat(null);
    }
}
