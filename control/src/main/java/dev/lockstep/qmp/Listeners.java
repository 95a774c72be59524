package dev.lockstep.qmp;

import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.FailureLog;
import dev.lockstep.nbd.IpFamilies;
import dev.lockstep.nbd.KeepAlive;
import dev.lockstep.nbd.ListeningSockets;
import dev.lockstep.nbd.SocketFile;
import dev.lockstep.nbd.tls.ServerTls;
import dev.lockstep.nbd.tls.TlsChannel;
import dev.lockstep.unix.UnixListener;
import dev.lockstep.unix.UnixSocket;
import java.io.IOException;
import java.net.SocketAddress;
import java.net.StandardSocketOptions;
import java.net.UnixDomainSocketAddress;
import java.nio.channels.ByteChannel;
import java.nio.channels.Channel;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The listening sockets of a [QmpServer]. Each has a thread that accepts clients and passes them to the server.
/// Thread-safe.
final class Listeners {
    /// How long a client may occupy a connection before it completes the TLS handshake.
    private static final Duration TLS_TIMEOUT = Duration.ofSeconds(10);

    /// Logs under the server's name, which users configure.
    private static final Logger LOG = LoggerFactory.getLogger(QmpServer.class);

    private final QmpServer server;
    private final FailureLog failures = new FailureLog(LOG);
    private final List<Listener> listeners = new CopyOnWriteArrayList<>();

    /// @param file the socket file of a Unix listener
    private record Listener(Channel channel, @Nullable SocketFile file, Thread acceptor) {}

    Listeners(QmpServer server) {
        this.server = server;
    }

    /// Accepts clients at an address, over TLS unless `tls` is null.
    ///
    /// @return the address with the actual port
    Address listen(Address address, IpFamilies families, @Nullable ServerTls tls) throws IOException {
        if (tls != null) {
            tls.credentials().check();
        }
        if (address instanceof Address.Unix(Path path) && tls == null) {
            UnixListener listener = bound(address, () -> UnixListener.bind(path));
            accept(address, listener, () -> admit(new UnixConnection(new UnixSocket(listener.accept()))));
            return address;
        }
        ListeningSockets sockets = bound(address, () -> ListeningSockets.open(address, families));
        for (ServerSocketChannel listener : sockets.channels()) {
            accept(sockets.address(), listener, () -> admit(sockets.accept(listener), tls));
        }
        return sockets.address();
    }

    /// Closes the sockets and removes their files. Accepted clients stay connected.
    void close() {
        listeners.forEach(Listeners::close);
    }

    /// Waits after [#close] until the ports can be bound again.
    ///
    /// @param timeout for each socket
    void awaitPortsFree(Duration timeout) throws InterruptedException {
        for (Listener listener : listeners) {
            // The kernel keeps a port in use until the thread has returned from accept(2).
            if (listener.channel instanceof ServerSocketChannel) {
                boolean _ = listener.acceptor.join(timeout);
            }
        }
    }

    private static <T> T bound(Address address, Callable<T> binding) throws IOException {
        try {
            SocketFile.makeWay(address);
            return binding.call();
        } catch (Exception e) {
            throw SocketFile.cannotListen(address, String.valueOf(e.getMessage()), e);
        }
    }

    private static void close(Listener listener) {
        if (listener.file != null) {
            listener.file.remove();
        }
        try {
            listener.channel.close();
        } catch (IOException e) {
            LOG.debug("closing a listener: {}", e.getMessage());
        }
    }

    private void accept(Address address, Channel listener, ListeningSockets.Accepting clients) {
        Thread acceptor = Thread.ofPlatform()
                .daemon()
                .name("qmp-accept " + address)
                .start(() -> ListeningSockets.acceptAll(listener, address, failures, clients));
        listeners.add(new Listener(listener, SocketFile.of(address), acceptor));
    }

    private void admit(UnixConnection client) throws IOException {
        if (!server.rejectIfFull(client)) {
            long number = server.nextConnectionNumber();
            server.serve(client, number, "unix client " + number);
        }
    }

    private void admit(SocketChannel socket, @Nullable ServerTls tls) throws IOException {
        if (server.rejectIfFull(socket)) {
            return;
        }
        SocketAddress remote = socket.getRemoteAddress();
        boolean unix = remote instanceof UnixDomainSocketAddress;
        if (!unix) {
            socket.setOption(StandardSocketOptions.TCP_NODELAY, true);
            KeepAlive.enable(socket);
        }
        long number = server.nextConnectionNumber();
        String description = unix ? "unix client " + number : withoutHostName(remote);
        server.serve(secured(socket, tls), number, description);
    }

    /// The handshake runs on the connection's threads, not on the accepting thread.
    private static ByteChannel secured(SocketChannel socket, @Nullable ServerTls tls) throws IOException {
        if (tls == null) {
            return socket;
        }
        try {
            return TlsChannel.of(socket, tls, TLS_TIMEOUT);
        } catch (IOException e) {
            socket.close();
            throw e;
        }
    }

    /// Removes the slash with which the JDK prints an address that has no host name.
    private static String withoutHostName(SocketAddress address) {
        String text = address.toString();
        return text.substring(text.indexOf('/') + 1);
    }
}
