package dev.lockstep.nbd;

import java.io.Closeable;
import java.io.IOException;
import java.net.Inet4Address;
import java.net.InetSocketAddress;
import java.net.SocketAddress;
import java.net.StandardProtocolFamily;
import java.net.StandardSocketOptions;
import java.nio.channels.Channel;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.locks.LockSupport;

/// The blocking sockets that listen on one [Address]. The caller accepts on each of them.
///
/// @param address the bound address, with the chosen port
public record ListeningSockets(Address address, IpFamilies families, List<ServerSocketChannel> channels)
        implements Closeable {
    /// The pause after a failure. The usual cause is a lack of descriptors, so an immediate retry would spin.
    private static final Duration RETRY_PAUSE = Duration.ofMillis(100);

    /// Waits for the next client, and passes it on.
    @FunctionalInterface
    public interface Accepting {
        /// Blocks until a client has connected.
        void next() throws IOException;
    }

    /// Binds an address. The caller handles the [SocketFile] of a Unix socket.
    public static ListeningSockets open(Address address, IpFamilies families) throws IOException {
        if (!(address instanceof Address.Tcp tcp)) {
            return new ListeningSockets(address, families, List.of(bind(address.socketAddress())));
        }
        List<ServerSocketChannel> bound = families.bind(tcp, ListeningSockets::bind, ListeningSockets::port);
        return new ListeningSockets(tcp.boundTo(port(bound.getFirst())), families, bound);
    }

    private static int port(ServerSocketChannel channel) {
        return channel.socket().getLocalPort();
    }

    private static ServerSocketChannel bind(SocketAddress address) throws IOException {
        ServerSocketChannel channel = ServerSocketChannel.open(
                switch (address) {
                    case InetSocketAddress ip
                    when ip.getAddress() instanceof Inet4Address -> StandardProtocolFamily.INET;
                    case InetSocketAddress _ -> StandardProtocolFamily.INET6;
                    default -> StandardProtocolFamily.UNIX;
                });
        try {
            if (address instanceof InetSocketAddress) {
                channel.setOption(StandardSocketOptions.SO_REUSEADDR, true);
            }
            return channel.bind(address);
        } catch (IOException e) {
            channel.close();
            throw e;
        }
    }

    /// Waits for a client on one of the channels. The JDK cannot restrict a socket to IPv6, so a client of an
    /// excluded version is disconnected here.
    public SocketChannel accept(ServerSocketChannel channel) throws IOException {
        while (true) {
            SocketChannel client = channel.accept();
            if (!(client.getRemoteAddress() instanceof InetSocketAddress ip) || families.includes(ip.getAddress())) {
                return client;
            }
            client.close();
        }
    }

    /// Accepts clients until the listener is closed, and logs the failures.
    ///
    /// @param name identifies the listener in the log
    public static void acceptAll(Channel listener, Object name, FailureLog log, Accepting clients) {
        while (listener.isOpen()) {
            try {
                clients.next();
            } catch (IOException e) {
                if (listener.isOpen()) {
                    log.acceptFailed(name, String.valueOf(e.getMessage()));
                    LockSupport.parkNanos(RETRY_PAUSE.toNanos());
                }
            }
        }
    }

    /// Returns whether [#close] has not been called.
    public boolean isOpen() {
        return channels.getFirst().isOpen();
    }

    @Override
    public void close() throws IOException {
        for (ServerSocketChannel channel : channels) {
            channel.close();
        }
    }
}
