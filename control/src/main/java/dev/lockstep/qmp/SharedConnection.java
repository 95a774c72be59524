package dev.lockstep.qmp;

import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.tls.ClientTls;
import java.io.IOException;
import java.net.SocketTimeoutException;
import java.nio.channels.ByteChannel;
import java.time.Duration;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/// One connection to a host's monitor that carries the monitor connections of many volumes. It is opened on demand.
/// Thread-safe.
public final class SharedConnection implements AutoCloseable {
    /// The name of the [QmpTunnel], and the member of a host's greeting that announces it.
    static final String NAME = "volume-streams";

    private final Address address;
    private final AtomicReference<@Nullable Multiplexer> current = new AtomicReference<>();

    /// Lets one thread at a time connect.
    private final Semaphore connecting = new Semaphore(1);

    private volatile boolean closed;

    public SharedConnection(Address address) {
        this.address = address;
    }

    /// Lets the clients of a host's monitor open streams, each of which is a client too.
    static void offer(QmpServer host) {
        host.offerTunnel(
                NAME, _ -> channel -> new Multiplexer(channel).receive(stream -> host.serve(stream, "another host")));
    }

    /// Connects to the monitor of a volume.
    ///
    /// @param tls null for none
    public QmpClient connect(Duration timeout, @Nullable ClientTls tls, String volume, QmpClient.Listener listener)
            throws IOException, InterruptedException {
        ByteChannel stream = openStream(timeout, tls);
        try {
            return QmpClient.negotiate(address, stream, timeout, false, volume, listener);
        } catch (SocketTimeoutException e) {
            retire();
            throw e;
        }
    }

    private ByteChannel openStream(Duration timeout, @Nullable ClientTls tls) throws IOException, InterruptedException {
        if (!connecting.tryAcquire(timeout.toNanos(), TimeUnit.NANOSECONDS)) {
            throw new SocketTimeoutException("%s sent no greeting within %d ms".formatted(address, timeout.toMillis()));
        }
        try {
            Multiplexer known = current.get();
            ByteChannel stream = known == null ? null : known.open();
            if (stream == null) {
                retire();
                Multiplexer opened = new Multiplexer(QmpTunnel.open(address, tls, NAME, Json.object(), timeout));
                stream = opened.open();
                current.set(opened);
                Thread.ofVirtual().name("qmp-streams-read " + address).start(() -> opened.receive(null));
            }
            if (stream == null) {
                throw new IOException("the connection to %s was lost".formatted(address));
            }
            return stream;
        } catch (QmpException e) {
            // A caller would take it for the volume's reply.
            throw new IOException("%s rejects a shared connection: %s".formatted(address, e.description()), e);
        } finally {
            connecting.release();
            if (closed) {
                retire();
            }
        }
    }

    /// Makes later clients use a new connection, because the present one may be broken. Its clients keep it.
    public void retire() {
        Multiplexer old = current.getAndSet(null);
        if (old != null) {
            old.retire();
        }
    }

    /// Closes the connection when its last client has closed.
    @Override
    public void close() {
        closed = true;
        retire();
    }
}
