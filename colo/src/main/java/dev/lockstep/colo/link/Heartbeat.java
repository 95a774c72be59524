package dev.lockstep.colo.link;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.colo.LinkProtocol;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.net.SocketTimeoutException;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// Sends a primary's heartbeats, on a connection and a platform thread of their own, so that neither a busy
/// guest nor a slow command delays them.
///
/// It connects before the session begins, because a busy host may need longer than the heartbeat time-out
/// to accept a connection. A broken connection is reported at once; the state machine detects silence.
final class Heartbeat implements AutoCloseable {
    /// How long one heartbeat waits for its reply before the next is sent.
    private static final Duration REPLY_TIMEOUT = Duration.ofNanos(Timing.HEARTBEAT_TIMEOUT_NANOS);

    private final Consumer<Event> post;
    private final QmpClient client;
    private final Thread thread;
    private volatile @Nullable Nonce session;
    private volatile boolean closed;

    /// What the last reply reported. Used only by the heartbeat's thread.
    private Optional<String> returnPathFault = Optional.empty();

    /// Connects. Nothing is sent before [#begin].
    Heartbeat(Peer peer, Duration timeout, Consumer<Event> post) throws IOException, InterruptedException {
        this.post = post;
        this.thread = Thread.ofPlatform().daemon().name("colo-heartbeat").unstarted(this::run);
        this.client = peer.connect(timeout, new QmpClient.Listener() {
            @Override
            public void lost(IOException cause) {
                lose(cause);
            }
        });
    }

    /// Begins to send the heartbeats of a session. It is called once.
    void begin(Nonce begun) {
        session = begun;
        thread.start();
    }

    boolean isOpen() {
        return client.isOpen();
    }

    /// Ends it without waiting.
    @Override
    public void close() {
        closed = true;
        thread.interrupt();
        client.close();
    }

    private void run() {
        Nonce ticking = Objects.requireNonNull(session);
        try {
            long next = System.nanoTime();
            while (!closed) {
                tick(ticking);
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

    private void tick(Nonce ticking) throws IOException, InterruptedException {
        try {
            long sentNanos = System.nanoTime();
            JsonNode reply = client.execute(LinkProtocol.TICK, LinkProtocol.tick(ticking), REPLY_TIMEOUT);
            post.accept(new Event.Heard(ticking));
            if (LinkProtocol.confirms(reply)) {
                post.accept(new Event.Confirmed(ticking, sentNanos));
            }
            Optional<String> fault = LinkProtocol.returnPathFault(reply);
            if (!fault.equals(returnPathFault)) {
                returnPathFault = fault;
                post.accept(new Event.ReturnPathTested(ticking, fault));
            }
            LinkProtocol.bufferUse(reply).ifPresent(use -> post.accept(new Event.Buffered(ticking, use)));
        } catch (QmpException e) {
            throw new IOException("the secondary refuses the heartbeat: " + e.description(), e);
        } catch (SocketTimeoutException _) {
            // Silence, which the machine notices by itself.
        }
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
            post.accept(new Event.LinkLost(Optional.ofNullable(session), String.valueOf(cause.getMessage())));
        }
    }
}
