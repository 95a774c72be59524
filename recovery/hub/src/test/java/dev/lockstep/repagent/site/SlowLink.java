package dev.lockstep.repagent.site;

import dev.lockstep.nbd.Address;
import java.io.Closeable;
import java.io.IOException;
import java.net.StandardProtocolFamily;
import java.net.UnixDomainSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicInteger;
import org.jspecify.annotations.Nullable;

/// The network between one source host and the hub. Thread-safe.
public final class SlowLink {
    /// The rate of a link that adds no delay.
    public static final long UNLIMITED = Long.MAX_VALUE;

    private final SiteTime time;
    private final Path hub;
    private final List<Closeable> connections = new ArrayList<>();
    private @Nullable ServerSocketChannel listener;
    private volatile long bytesPerSecond = UNLIMITED;
    private boolean isCut;

    SlowLink(SiteTime time, Path hub) {
        this.time = time;
        this.hub = hub;
    }

    /// Limits each direction, by the site's time. At 0 the connections stay open and carry nothing.
    public void setRate(long bytesPerSecond) {
        this.bytesPerSecond = bytesPerSecond;
    }

    /// Closes all connections, and new ones until [#heal]. The data in flight is lost.
    public synchronized void cut() throws IOException {
        isCut = true;
        disconnect();
    }

    /// Ends a cut and removes the limit.
    public synchronized void heal() {
        isCut = false;
        bytesPerSecond = UNLIMITED;
    }

    synchronized void disconnect() throws IOException {
        for (Closeable socket : connections) {
            socket.close();
        }
        connections.clear();
    }

    synchronized Address listen(Path socket) throws IOException {
        ServerSocketChannel server = ServerSocketChannel.open(StandardProtocolFamily.UNIX);
        listener = server.bind(UnixDomainSocketAddress.of(socket));
        Thread.startVirtualThread(() -> {
            try {
                while (true) {
                    connect(server, server.accept());
                }
            } catch (IOException _) {
                // The listener has been closed.
            }
        });
        return new Address.Unix(socket);
    }

    synchronized void stopListening() throws IOException {
        Objects.requireNonNull(listener).close();
        disconnect();
    }

    private synchronized void connect(ServerSocketChannel server, SocketChannel agent) throws IOException {
        if (isCut || !server.isOpen()) {
            agent.close();
            return;
        }
        try {
            SocketChannel target = SocketChannel.open(UnixDomainSocketAddress.of(hub));
            connections.addAll(List.of(agent, target));
            AtomicInteger directions = new AtomicInteger(2);
            Thread.startVirtualThread(() -> forward(agent, target, directions));
            Thread.startVirtualThread(() -> forward(target, agent, directions));
        } catch (IOException _) {
            agent.close();
        }
    }

    /// Forwards one direction. The other direction can still deliver its data after this one has ended.
    private void forward(SocketChannel from, SocketChannel to, AtomicInteger directions) {
        ByteBuffer bytes = ByteBuffer.allocate(16 << 10);
        try (Closeable _ = () -> end(from, to, directions)) {
            while (from.read(bytes.clear()) >= 0) {
                long start = time.nanos();
                while (to.isOpen() && (time.nanos() - start + 1e7) / 1e9 * (double) bytesPerSecond < bytes.position()) {
                    time.sleepUntil(time.nanos() + 1);
                }
                for (bytes.flip(); bytes.hasRemaining(); ) {
                    to.write(bytes);
                }
            }
        } catch (IOException _) {
            // One end has closed the connection.
        }
    }

    private static void end(SocketChannel from, SocketChannel to, AtomicInteger directions) throws IOException {
        if (directions.decrementAndGet() == 0) {
            from.close();
            to.close();
        } else {
            to.shutdownOutput();
        }
    }
}
