package dev.lockstep.cli.backup;

import dev.lockstep.cli.common.UsageError;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.net.DatagramSocket;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import org.jspecify.annotations.Nullable;

/// Where the server delivers the data, and whether that connection is encrypted.
///
/// The TLS key is generated for each run and sent over the monitor, so encryption is as strong as the monitor's
/// protection and needs no files of its own.
///
/// @param host the host that the server connects to; null for that of `address`
record DataListener(Address address, @Nullable String host, Tls tls) {
    static final Address LOOPBACK = Address.parse("127.0.0.1:0");

    /// Whether the connection uses TLS.
    enum Tls {
        OFF,
        /// On unless the server does not support it.
        PREFERRED,
        REQUIRED
    }

    /// @param listen the user's choice, or null
    /// @param monitorTls whether the connection to the monitor uses TLS
    /// @param insecure whether data may cross the network unencrypted
    static DataListener of(@Nullable Address listen, Address monitor, boolean monitorTls, boolean insecure)
            throws IOException {
        Address address = listen != null ? listen : monitorTls ? defaultFor(monitor) : LOOPBACK;
        if (address.isLoopback() || !(address instanceof Address.Tcp tcp)) {
            return new DataListener(
                    address, null, monitorTls && address instanceof Address.Tcp ? Tls.PREFERRED : Tls.OFF);
        }
        if (!monitorTls && !monitor.isLoopback() && !insecure) {
            throw new UsageError(
                    "--listen %s cannot be protected, because the monitor %s has no TLS; use TLS or a tunnel, or pass --insecure"
                            .formatted(listen, monitor));
        }
        boolean wildcard = InetAddress.getByName(tcp.host()).isAnyLocalAddress();
        return new DataListener(
                address,
                wildcard && monitor instanceof Address.Tcp remote
                        ? localAddress(remote).getHostAddress()
                        : null,
                insecure ? Tls.PREFERRED : Tls.REQUIRED);
    }

    /// Returns a free port on the interface that faces the server.
    private static Address defaultFor(Address monitor) throws IOException {
        if (monitor.isLoopback() || !(monitor instanceof Address.Tcp remote)) {
            return LOOPBACK;
        }
        InetAddress local = localAddress(remote);
        return local.equals(InetAddress.getByName(remote.host()))
                ? LOOPBACK
                : new Address.Tcp(local.getHostAddress(), 0);
    }

    /// Looks up the source address of the route to a host. No packet is sent.
    private static InetAddress localAddress(Address.Tcp remote) throws IOException {
        try (DatagramSocket socket = new DatagramSocket()) {
            socket.connect(new InetSocketAddress(remote.host(), remote.port()));
            return socket.getLocalAddress();
        }
    }
}
