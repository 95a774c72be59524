package dev.lockstep.colo.link;

import dev.lockstep.colo.LinkProtocol;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.qmp.ErrorClass;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/// Carries a node's requests to its peer, and sends the heartbeat while the node is the primary of a session.
///
/// @hidden
public final class PeerConnection implements AutoCloseable {
    /// The node that owns the connection. Its methods are called from any thread.
    public interface Host {
        /// Queues an event for the state machine.
        void post(Event event);

        /// Returns what the peer must have too, for a pair of this name.
        LinkProtocol.Common common(String name);

        /// Adds the ranges that only the peer has written to the out-of-sync blocks.
        void merge(Message.Known peer) throws IOException;

        /// Marks a disk as out of sync from an offset to its end.
        void markOutOfSync(String disk, long offset) throws IOException;
    }

    private final Duration ioTimeout;
    private final Host host;
    private final AtomicReference<@Nullable PeerLink> link = new AtomicReference<>();
    private volatile @Nullable Heartbeat heartbeat;
    private volatile @Nullable ReturnPathProbe probe;

    public PeerConnection(Duration ioTimeout, Host host) {
        this.ioTimeout = ioTimeout;
        this.host = host;
    }

    /// Returns the peer; empty if none has been named.
    public Optional<Peer> peer() {
        return Optional.ofNullable(link.get()).map(PeerLink::peer);
    }

    /// Sends later requests to another peer.
    public void pointAt(Peer peer) {
        PeerLink before = link.getAndSet(new PeerLink(peer, ioTimeout, host));
        if (before != null) {
            before.close();
        }
    }

    /// Sends a request in the background, and posts the outcome.
    public void send(long call, Message.Request request) {
        Thread.ofVirtual().name("colo-send-" + call).start(() -> host.post(exchange(call, request)));
    }

    private Event exchange(long call, Message.Request request) {
        try {
            return new Event.Replied(call, link().ask(request));
        } catch (QmpException e) {
            return new Event.Refused(call, LinkProtocol.refusal(e.description()));
        } catch (IOException | InterruptedException | RuntimeException | Error e) {
            return new Event.Unreachable(call, Objects.requireNonNullElse(e.getMessage(), e.toString()));
        }
    }

    /// Lets the peer connect to this node before a switchover, so that the clients do not wait for that.
    ///
    /// @throws QmpException if the peer cannot connect, so that it could not replicate to this node
    public void announceSwitchover() throws QmpException, InterruptedException {
        try {
            link().announceSwitchover();
        } catch (IOException e) {
            // Earlier releases lack the command.
            if (!(e instanceof QmpException refusal && refusal.errorClass() == ErrorClass.COMMAND_NOT_FOUND)) {
                throw new QmpException(
                        "cannot switch over: the secondary did not connect to this node (%s); allow connections in both directions"
                                .formatted(e.getMessage()));
            }
        }
    }

    /// Opens the connections for the next join.
    public void connectAhead() throws IOException, InterruptedException {
        link().connectAhead();
    }

    /// Returns the size of one of the peer's disks.
    public long diskSize(String disk) throws IOException, InterruptedException {
        return link().diskSize(disk, 0);
    }

    private PeerLink link() throws IOException {
        PeerLink current = link.get();
        if (current == null) {
            throw new IOException("there is no peer");
        }
        return current;
    }

    /// Sends the heartbeat of a session from now on, or of none. Only the actor's thread calls this.
    public void beat(@Nullable Nonce session) {
        Heartbeat current = heartbeat;
        if (current != null && !Objects.equals(current.session(), session)) {
            current.close();
            heartbeat = null;
        }
        if (heartbeat == null && session != null) {
            Heartbeat next = Objects.requireNonNull(link.get()).takeHeartbeat();
            heartbeat = next;
            if (next == null) {
                host.post(new Event.LinkLost(PeerLink.REPLACED));
            } else {
                next.begin(session);
            }
        }
    }

    /// Tests from now on whether the primary of a session can be reached, or ends the tests. It does nothing on a node
    /// that has no peer address. Only the actor's thread calls this.
    public void watchPrimary(@Nullable Nonce session) {
        ReturnPathProbe current = probe;
        if (current != null && !current.session().equals(session)) {
            current.close();
            probe = null;
        }
        PeerLink toPrimary = link.get();
        if (probe == null && session != null && toPrimary != null) {
            probe = new ReturnPathProbe(toPrimary, session, host::post);
        }
    }

    /// Closes the connections. The actor has stopped.
    @Override
    public void close() {
        beat(null);
        watchPrimary(null);
        PeerLink current = link.get();
        if (current != null) {
            current.close();
        }
    }
}
