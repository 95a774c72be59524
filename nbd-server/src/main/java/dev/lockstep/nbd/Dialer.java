package dev.lockstep.nbd;

import java.io.IOException;
import java.net.ConnectException;
import java.net.Inet4Address;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.SocketAddress;
import java.net.SocketTimeoutException;
import java.net.StandardSocketOptions;
import java.net.UnknownHostException;
import java.nio.channels.SocketChannel;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;

/// Opens connections to an [Address].
///
/// @param ipv4 whether a host's IPv4 addresses are tried
/// @param ipv6 whether a host's IPv6 addresses are tried
/// @param keepAlive whether TCP keepalive is enabled; see [KeepAlive]
public record Dialer(boolean ipv4, boolean ipv6, boolean keepAlive) {
    /// Tries every address of a host, and enables keepalive.
    public static final Dialer DEFAULT = new Dialer(true, true, true);

    /// Connects to the first of a host's addresses that accepts the connection.
    ///
    /// @param timeout the timeout for all addresses together
    /// @return a blocking socket
    /// @throws UnknownHostException if the host has no address of an allowed family
    /// @throws SocketTimeoutException if the timeout expires
    public SocketChannel connect(Address address, Duration timeout) throws IOException {
        List<SocketAddress> places = places(address);
        long end = System.nanoTime() + timeout.toNanos();
        List<String> reasons = new ArrayList<>();
        for (SocketAddress resolved : places) {
            long share = (end - System.nanoTime()) / (places.size() - reasons.size());
            try {
                return connect(address, resolved, Duration.ofNanos(share));
            } catch (IOException e) {
                if (places.size() == 1) {
                    throw e;
                }
                reasons.add("%s: %s".formatted(resolved, e.getMessage()));
            }
        }
        throw new ConnectException(String.join("; ", reasons));
    }

    private SocketChannel connect(Address address, SocketAddress resolved, Duration timeout) throws IOException {
        SocketChannel socket = address.openSocket();
        Deadline deadline = Deadline.closing(timeout, socket);
        try (deadline) {
            socket.connect(resolved);
            if (address instanceof Address.Tcp) {
                socket.setOption(StandardSocketOptions.TCP_NODELAY, true);
                if (keepAlive) {
                    KeepAlive.enable(socket);
                }
            }
            return socket;
        } catch (IOException e) {
            socket.close();
            throw deadline.hasExpired()
                    ? new SocketTimeoutException("no answer within %d ms".formatted(timeout.toMillis()))
                    : e;
        }
    }

    private List<SocketAddress> places(Address address) throws UnknownHostException {
        if (!(address instanceof Address.Tcp(String host, int port))) {
            return List.of(address.socketAddress());
        }
        List<SocketAddress> places = Stream.of(InetAddress.getAllByName(host))
                .filter(found -> found instanceof Inet4Address ? ipv4 : ipv6)
                .<SocketAddress>map(found -> new InetSocketAddress(found, port))
                .toList();
        if (places.isEmpty()) {
            throw new UnknownHostException("%s has no %s address".formatted(host, ipv4 ? "IPv4" : "IPv6"));
        }
        return places;
    }
}
