package dev.lockstep.colo.junit;

import java.io.IOException;
import java.net.StandardProtocolFamily;
import java.net.UnixDomainSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.nio.file.Path;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/// Forwards connections from one Unix socket to another, unless the network is partitioned. Thread-safe.
///
/// During a partition connections stay open and their data is dropped, so that the nodes notice only by
/// time-outs. It uses platform threads, so that busy virtual threads of a test do not delay heartbeats.
final class Relay implements AutoCloseable {
    private final ServerSocketChannel listener = ServerSocketChannel.open(StandardProtocolFamily.UNIX);
    private final Path target;

    /// The connections since the last [#heal].
    private volatile Connections current = new Connections();

    private static final class Connections {
        final Set<SocketChannel> sockets = ConcurrentHashMap.newKeySet();
        volatile boolean partitioned;
        volatile boolean ended;

        void add(SocketChannel socket) {
            sockets.add(socket);
            if (ended) {
                close(socket);
            }
        }

        void close(SocketChannel socket) {
            sockets.remove(socket);
            try {
                socket.close();
            } catch (IOException _) {
                // The descriptor is released in any case.
            }
        }

        void end() {
            ended = true;
            sockets.forEach(this::close);
        }
    }

    Relay(Path listen, Path target) throws IOException {
        this.target = target;
        listener.bind(UnixDomainSocketAddress.of(listen));
        spawn(this::accept);
    }

    private static void spawn(Runnable task) {
        Thread _ = Thread.ofPlatform().daemon().name("pair-relay").start(task);
    }

    private void accept() {
        try {
            while (true) {
                SocketChannel client = listener.accept();
                Connections group = current;
                group.add(client);
                if (!group.partitioned) {
                    connect(client, group);
                }
            }
        } catch (IOException _) {
            // The relay has been closed.
        }
    }

    private void connect(SocketChannel client, Connections group) {
        try {
            SocketChannel server = SocketChannel.open(UnixDomainSocketAddress.of(target));
            group.add(server);
            spawn(() -> forward(client, server, group));
            spawn(() -> forward(server, client, group));
        } catch (IOException _) {
            group.close(client);
        }
    }

    private static void forward(SocketChannel from, SocketChannel to, Connections group) {
        ByteBuffer bytes = ByteBuffer.allocate(64 << 10);
        try {
            while (from.read(bytes.clear()) >= 0) {
                bytes.flip();
                while (bytes.hasRemaining() && !group.partitioned) {
                    to.write(bytes);
                }
            }
        } catch (IOException _) {
            // One end has closed the connection.
        }
        if (!group.partitioned) {
            group.close(from);
            group.close(to);
        }
    }

    void partition() {
        current.partitioned = true;
    }

    /// Ends a partition. The connections that lost data are closed.
    void heal() {
        Connections before = current;
        if (before.partitioned) {
            current = new Connections();
            before.end();
        }
    }

    @Override
    public void close() throws IOException {
        listener.close();
        current.end();
    }
}
