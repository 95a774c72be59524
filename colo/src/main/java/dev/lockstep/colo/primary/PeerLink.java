package dev.lockstep.colo.primary;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.colo.LinkProtocol;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// Asks the secondary over its monitor. It connects when it has something to ask, and keeps that
/// connection, and the one of the heartbeat until a session begins.
final class PeerLink implements AutoCloseable {
    /// A secondary that has just started on a busy host needs seconds to greet, with TLS above all,
    /// and a primary that starts asks but once. One that is told to end meanwhile ends after this,
    /// which scripts wait for.
    private static final Duration CONNECT_PATIENCE = Duration.ofSeconds(8);

    /// Why a session does not begin, or ends at once, whose link another order has replaced.
    static final String POINTED_ELSEWHERE = "another secondary was asked for meanwhile";

    private final Peer peer;
    private final Duration answerPatience;
    private final LinkProtocol.Common ours;
    private final Consumer<Event> post;

    /// Guards: client, heartbeat and closed.
    private final ReentrantLock lock = new ReentrantLock();

    private @Nullable QmpClient client;
    private @Nullable Heartbeat heartbeat;
    private boolean closed;

    /// @param ours what the secondary must have too
    /// @param post what the heartbeat tells
    PeerLink(Peer peer, Duration answerPatience, LinkProtocol.Common ours, Consumer<Event> post) {
        this.peer = peer;
        this.answerPatience = answerPatience;
        this.post = post;
        this.ours = ours;
    }

    /// Asks, and waits for the reply. Before anyone is asked to join, which changes what is stored,
    /// it is made sure that the secondary is the one that is meant and can be written to.
    ///
    /// @throws QmpException if it is refused
    /// @throws IOException if the secondary was not reached, or its answer was lost
    Message.Reply ask(Message.Request request) throws IOException, InterruptedException {
        if (request instanceof Message.Join) {
            requireHeartbeat();
        }
        JsonNode value = send(request);
        if (request instanceof Message.Query) {
            requireSizes(LinkProtocol.common(value).disks());
            peer.requireTarget(answerPatience);
            prepareHeartbeat();
        }
        return LinkProtocol.decodeReply(request, value);
    }

    /// Asks a side of this pair, whether or not it could join.
    JsonNode send(Message.Request request) throws IOException, InterruptedException {
        LinkProtocol.Command command = LinkProtocol.encode(request);
        JsonNode value = client().execute(command.name(), command.arguments(), answerPatience);
        if (request instanceof Message.Query) {
            requireNames(LinkProtocol.common(value));
        }
        return value;
    }

    @Override
    public void close() {
        lock.lock();
        try {
            closed = true;
            if (client != null) {
                client.close();
            }
            if (heartbeat != null) {
                heartbeat.close();
            }
        } finally {
            lock.unlock();
        }
    }

    private void prepareHeartbeat() throws IOException, InterruptedException {
        Heartbeat next = new Heartbeat(peer, CONNECT_PATIENCE, post);
        lock.lock();
        try {
            Heartbeat unused = closed ? next : heartbeat;
            heartbeat = next;
            if (unused != null) {
                unused.close();
            }
        } finally {
            lock.unlock();
        }
    }

    /// Who was asked over another link is not asked to join over this one.
    private void requireHeartbeat() throws IOException {
        lock.lock();
        try {
            if (heartbeat == null) {
                throw new IOException(POINTED_ELSEWHERE);
            }
        } finally {
            lock.unlock();
        }
    }

    /// The heartbeat for a session that begins; null if it began over another link. Whoever takes
    /// it closes it.
    @Nullable
    Heartbeat takeHeartbeat() {
        lock.lock();
        try {
            Heartbeat taken = heartbeat;
            heartbeat = null;
            return taken;
        } finally {
            lock.unlock();
        }
    }

    private QmpClient client() throws IOException, InterruptedException {
        lock.lock();
        try {
            if (closed) {
                throw new IOException("the link to " + peer.monitor() + " was given up");
            }
            QmpClient current = client;
            if (current == null || !current.isOpen()) {
                current = peer.connect(CONNECT_PATIENCE, new QmpClient.Listener() {});
                client = current;
            }
            return current;
        } catch (IOException e) {
            // Only a connection that was refused has a cause; who answers need not be started.
            String advice = e.getCause() == null ? "" : "; start the secondary first, or correct the address";
            throw new IOException("the secondary's monitor is out of reach: " + e.getMessage() + advice, e);
        } finally {
            lock.unlock();
        }
    }

    private void requireNames(LinkProtocol.Common other) throws QmpException {
        if (!other.names().equals(ours.names())) {
            throw new QmpException(
                    "the secondary at %s is of the pair '%s', not of '%s': both sides need the same --name, and disks of the same names, order and size"
                            .formatted(peer.monitor(), other.name(), ours.name()));
        }
    }

    /// A disk that is shorter there grows if it can. A lone one may be longer there; one of several
    /// may not, since that moves those after it.
    private void requireSizes(Map<String, Long> theirs) throws IOException, InterruptedException {
        for (Map.Entry<String, Long> disk : ours.disks().entrySet()) {
            long there = theirs.getOrDefault(disk.getKey(), 0L);
            String differ = "the disks differ in size: %d bytes here, %d on the secondary at %s"
                    .formatted(disk.getValue(), there, peer.monitor());
            if (there > disk.getValue() && theirs.size() > 1) {
                throw new QmpException("%s; `lockstep colo resize --disk %s %d` makes this one as long"
                        .formatted(differ, disk.getKey(), there));
            }
            if (there < disk.getValue()) {
                try {
                    long _ = peer.grow(disk.getKey(), disk.getValue());
                } catch (QmpException e) {
                    throw new QmpException(differ + ", which does not grow: " + e.description());
                }
                throw new IOException("the secondary makes its disk as long as this one first");
            }
        }
    }
}
