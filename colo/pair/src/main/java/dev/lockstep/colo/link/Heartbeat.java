package dev.lockstep.colo.link;

import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.protocol.LinkProtocol;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.net.SocketTimeoutException;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.locks.LockSupport;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// Sends the heartbeats of one session. A broken connection is reported at once; the state machine detects silence.
///
/// To a host with many volumes they travel on the [HostLink]. To a single node they have a connection and a platform
/// thread of their own, so that neither a busy guest nor a slow command delays them. That connection is opened before
/// the session begins, because a busy host may need longer than the heartbeat time-out to accept it.
final class Heartbeat implements AutoCloseable {
    /// How long one heartbeat waits for its reply before the next is sent.
    private static final Duration REPLY_TIMEOUT = Duration.ofNanos(Timing.HEARTBEAT_TIMEOUT_NANOS);

    private final Peer peer;
    private final PeerConnection.Host owner;

    /// The connection to a single node; null for a host.
    private final @Nullable QmpClient client;

    private volatile @Nullable Nonce session;
    private volatile Runnable stop = () -> {};
    private volatile boolean closed;

    /// What the last reply reported. Used only by the heartbeat's thread.
    private Optional<String> returnPathFault = Optional.empty();

    /// Creates a heartbeat to a host. Nothing is sent before [#begin].
    Heartbeat(Peer host, PeerConnection.Host owner) {
        this.peer = host;
        this.owner = owner;
        this.client = null;
    }

    /// Connects to a single node. Nothing is sent before [#begin].
    Heartbeat(Peer node, Duration timeout, PeerConnection.Host owner) throws IOException, InterruptedException {
        this.peer = node;
        this.owner = owner;
        this.client =
                QmpClient.connect(node.monitor(), timeout, node.tls().client(node.monitor()), new QmpClient.Listener() {
                    @Override
                    public void lost(IOException cause) {
                        lose(cause);
                    }
                });
    }

    /// Begins to send the heartbeats of a session. It is called once.
    ///
    /// @param intervalNanos the interval on a [HostLink]
    void begin(Nonce begun, long intervalNanos) {
        session = begun;
        QmpClient own = client;
        stop = own == null
                ? HostLink.poll(peer, LinkProtocol.TICK, new OnHostLink(begun, intervalNanos))::close
                : Thread.ofPlatform().daemon().name("colo-heartbeat").start(() -> run(own, begun))::interrupt;
    }

    private final class OnHostLink implements HostLink.Listener {
        private final Nonce ticking;
        private final ObjectNode arguments;
        private final long intervalNanos;

        OnHostLink(Nonce ticking, long intervalNanos) {
            this.ticking = ticking;
            this.intervalNanos = intervalNanos;
            arguments = LinkProtocol.tick(ticking);
        }

        @Override
        public ObjectNode arguments() {
            return arguments;
        }

        @Override
        public long intervalNanos() {
            return intervalNanos;
        }

        @Override
        public void replied(JsonNode reply, long sentNanos) throws IOException {
            report(ticking, reply, sentNanos);
        }

        @Override
        public void failed(IOException cause) {
            if (!(cause instanceof SocketTimeoutException)) {
                lose(cause);
            }
        }

        @Override
        public void foundNoHost() {
            lose(new IOException("another program now listens at " + peer.monitor()));
        }

        @Override
        public boolean needsConnection() {
            return true;
        }
    }

    boolean isOpen() {
        return client == null || client.isOpen();
    }

    /// Ends it without waiting.
    @Override
    public void close() {
        closed = true;
        stop.run();
        if (client != null) {
            client.close();
        }
    }

    private void run(QmpClient own, Nonce ticking) {
        try {
            long next = System.nanoTime();
            while (!closed) {
                tick(own, ticking);
                next += Timing.TICK_NANOS;
                pause(next);
                // A thread that slept through several ticks does not make up for them.
                next = Math.max(next, System.nanoTime() - Timing.TICK_NANOS);
            }
        } catch (IOException e) {
            lose(e);
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }

    private void tick(QmpClient own, Nonce ticking) throws IOException, InterruptedException {
        try {
            long sentNanos = System.nanoTime();
            report(ticking, own.execute(LinkProtocol.TICK, LinkProtocol.tick(ticking), REPLY_TIMEOUT), sentNanos);
        } catch (QmpException e) {
            throw new IOException("the secondary refuses the heartbeat: " + e.description(), e);
        } catch (SocketTimeoutException _) {
            // Silence, which the machine notices by itself.
        }
    }

    private void report(Nonce ticking, JsonNode reply, long sentNanos) throws IOException {
        owner.post(new Event.Heard(ticking));
        if (LinkProtocol.confirms(reply)) {
            owner.post(new Event.Confirmed(ticking, sentNanos));
            if (LinkProtocol.isStopping(reply)) {
                owner.post(new Event.SecondaryStopping(ticking));
            }
        }
        Optional<String> fault = LinkProtocol.returnPathFault(reply);
        if (!fault.equals(returnPathFault)) {
            returnPathFault = fault;
            owner.post(new Event.ReturnPathTested(ticking, fault));
        }
        if (LinkProtocol.wantsBlocks(reply)) {
            owner.supplyBlocks();
        }
        LinkProtocol.bufferUse(reply).ifPresent(use -> owner.post(new Event.Buffered(ticking, use)));
    }

    private void pause(long untilNanos) {
        long rest = untilNanos - System.nanoTime();
        while (rest > 0 && !closed) {
            LockSupport.parkNanos(this, rest);
            rest = untilNanos - System.nanoTime();
        }
    }

    private void lose(IOException cause) {
        // A connection that is lost before the session fails the first heartbeat.
        if (!closed && session != null) {
            owner.post(new Event.LinkLost(Optional.ofNullable(session), String.valueOf(cause.getMessage())));
        }
    }
}
