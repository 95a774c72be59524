package dev.lockstep.nbd.server.transmission;

import io.netty.channel.Channel;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/// Takes a connection through the [Phase]s of its end: it waits for the requests in flight and for their replies, and
/// then closes the socket. Confined to the connection's event loop.
final class Closing {
    /// How long a client that has ended the session may take to read its last replies.
    private static final int LAST_REPLIES_TIMEOUT_SECONDS = 10;

    final Client connection;

    private final Channel channel;
    private final Outbox outbox;
    private final Linger linger = new Linger();
    private Phase phase = Phase.OPEN;

    /// The requests on the [SlowPath].
    private int inFlight;

    /// Whether the client has shut down its output.
    boolean inputEnded;

    /// Null unless the client has negotiated the image's site.
    @Nullable
    SiteSession site;

    Closing(Client connection, Channel channel, Outbox outbox) {
        this.connection = connection;
        this.channel = channel;
        this.outbox = outbox;
    }

    Phase phase() {
        return phase;
    }

    int inFlight() {
        return inFlight;
    }

    void requestStarted() {
        inFlight++;
    }

    void requestCompleted() {
        linger.answered(--inFlight);
    }

    /// Records that input was discarded, so that the client awaits replies that will not come.
    void inputIgnored() {
        linger.ignored = true;
    }

    /// Records that the server, and not the client, ends the session.
    void interrupt() {
        linger.interrupt(inFlight, System.nanoTime());
    }

    /// Stops reading from the socket. The caller then calls [#advance].
    void begin() {
        phase = Phase.FINISHING;
        connection.read(false);
    }

    /// Records that the socket is closed. The caller then calls [#advance].
    void socketClosed() {
        phase = Phase.CLOSED;
    }

    /// Takes the next step if the connection is ending and no request is in flight.
    void advance() {
        if (inFlight > 0) {
            return;
        }
        if (phase == Phase.FINISHING) {
            phase = Phase.LAST_REPLIES;
            outbox.whenSent(this::hangUp);
            scheduleWhileOpen(() -> channel.close(), LAST_REPLIES_TIMEOUT_SECONDS);
        } else if (phase == Phase.CLOSED && site != null) {
            site.end(connection::ended);
        } else if (phase == Phase.CLOSED) {
            connection.ended();
        }
    }

    /// A client that may still send must disconnect first ([Linger]), which it does when it finds the end of the
    /// stream. A silent client is not waited for.
    private void hangUp() {
        if (linger.isNeeded() && !inputEnded && channel.isOpen()) {
            phase = Phase.ENDED;
            connection.endOutput();
            scheduleWhileOpen(this::closeIfSilent, Linger.SECONDS);
        } else {
            channel.close();
        }
    }

    /// A pending task would keep the ended connection and its closed image in memory.
    private void scheduleWhileOpen(Runnable task, long seconds) {
        Future<?> scheduled = channel.eventLoop().schedule(task, seconds, TimeUnit.SECONDS);
        channel.closeFuture().addListener(_ -> scheduled.cancel(false));
    }

    private void closeIfSilent() {
        if (!linger.ignored) {
            channel.close();
        }
    }
}
