package dev.lockstep.colo.volume;

import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.net.StandardProtocolFamily;
import java.net.UnixDomainSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.nio.file.Path;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;

/// The network between an attached host and the nodes. It can be cut, and it can lose replies.
final class LossyLink implements AutoCloseable {
    private final List<ServerSocketChannel> listeners = new CopyOnWriteArrayList<>();
    private final Set<SocketChannel> connections = ConcurrentHashMap.newKeySet();
    private final AtomicInteger repliesToLoss = new AtomicInteger();
    private volatile boolean cut;

    /// Listens on a socket, and relays its connections to a server.
    Address relay(Path socket, Path server) throws IOException {
        ServerSocketChannel listener =
                ServerSocketChannel.open(StandardProtocolFamily.UNIX).bind(UnixDomainSocketAddress.of(socket));
        listeners.add(listener);
        Thread.ofPlatform().daemon().start(() -> accept(listener, server));
        return new Address.Unix(socket);
    }

    /// Sets whether the link is cut, which closes its connections and all new ones.
    void setCut(boolean isCut) throws IOException {
        cut = isCut;
        if (isCut) {
            for (SocketChannel connection : connections) {
                connection.close();
            }
        }
    }

    /// Loses the reply with this number, counted from 1, and closes its connection.
    void loseReply(int number) {
        repliesToLoss.set(number);
    }

    boolean hasLostReply() {
        return repliesToLoss.get() <= 0;
    }

    private void accept(ServerSocketChannel listener, Path server) {
        try {
            while (true) {
                SocketChannel client = listener.accept();
                Thread.ofPlatform().daemon().start(() -> serve(client, server));
            }
        } catch (IOException _) {
            // The listener was closed.
        }
    }

    private void serve(SocketChannel client, Path server) {
        connections.add(client);
        try (client;
                SocketChannel behind = SocketChannel.open(UnixDomainSocketAddress.of(server))) {
            Thread.ofPlatform().daemon().start(() -> pass(client, behind, false));
            pass(behind, client, true);
        } catch (IOException _) {
            // The server is down.
        } finally {
            connections.remove(client);
        }
    }

    private void pass(SocketChannel from, SocketChannel to, boolean replies) {
        ByteBuffer bytes = ByteBuffer.allocate(16 << 10);
        try (to) {
            while (from.read(bytes.clear()) >= 0 && !cut && !(replies && repliesToLoss.decrementAndGet() == 0)) {
                bytes.flip();
                while (bytes.hasRemaining()) {
                    to.write(bytes);
                }
            }
        } catch (IOException _) {
            // One end has disconnected.
        }
    }

    @Override
    public void close() throws IOException {
        setCut(true);
        for (ServerSocketChannel listener : listeners) {
            listener.close();
        }
    }
}
