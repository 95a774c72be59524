package dev.lockstep.nbd;

import java.io.Closeable;
import java.io.IOException;
import java.net.BindException;
import java.net.Inet4Address;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.NetworkInterface;
import java.net.StandardProtocolFamily;
import java.net.UnknownHostException;
import java.nio.channels.ServerSocketChannel;
import java.util.ArrayList;
import java.util.List;
import java.util.function.ToIntFunction;
import java.util.stream.Stream;
import org.slf4j.LoggerFactory;

/// The IP versions that a listener uses. Every TCP listener binds its address through [#bind]:
///
/// | host | sockets |
/// |---|---|
/// | an IPv4 address, including `0.0.0.0` | one, for IPv4 only |
/// | `::` | one, for IPv6 and, as in QEMU, for IPv4 unless that is excluded |
/// | [Address.Tcp#ANY_HOST] | as `::`, or as `0.0.0.0` without IPv6 |
/// | a name | one for each of its addresses that this host has |
public enum IpFamilies {
    BOTH,
    IPV4,
    IPV6;

    /// How often a free port is chosen again because it is in use on another address of the host.
    private static final int PORT_ATTEMPTS = 10;

    /// Opens a listening socket.
    @FunctionalInterface
    public interface Binder<T> {
        /// Binds a socket of the address's own family.
        T bind(InetSocketAddress address) throws IOException;
    }

    /// Returns whether an address is of these versions.
    public boolean includes(InetAddress address) {
        return this == BOTH || address instanceof Inet4Address == (this == IPV4);
    }

    /// Returns the addresses of a host, of which there is at least one. May block.
    public List<InetAddress> resolve(String host) throws IOException {
        String name = !host.equals(Address.Tcp.ANY_HOST) ? host : this != IPV4 && hasIpv6() ? "::" : "0.0.0.0";
        List<InetAddress> found;
        try {
            found = Stream.of(InetAddress.getAllByName(name))
                    .filter(this::includes)
                    .distinct()
                    .toList();
        } catch (UnknownHostException e) {
            throw new IOException("the host is not known", e);
        }
        if (found.isEmpty()) {
            throw new IOException("%s has no %s address".formatted(host, this == IPV4 ? "IPv4" : "IPv6"));
        }
        return found;
    }

    /// Binds all addresses of a host to one port, or none of them. May block.
    ///
    /// @param portOf returns the port of a bound socket
    public <T extends Closeable> List<T> bind(Address.Tcp address, Binder<T> binder, ToIntFunction<T> portOf)
            throws IOException {
        List<InetAddress> hosts = onThisHost(address, resolve(address.host()));
        for (int attempt = 1; ; attempt++) {
            List<T> bound = new ArrayList<>();
            try {
                for (InetAddress host : hosts) {
                    int port = bound.isEmpty() ? address.port() : portOf.applyAsInt(bound.getFirst());
                    bound.add(binder.bind(new InetSocketAddress(host, port)));
                }
                return bound;
            } catch (IOException e) {
                for (T socket : bound) {
                    socket.close();
                }
                if (bound.isEmpty() || !address.takesFreePort() || attempt == PORT_ATTEMPTS) {
                    throw e;
                }
            } catch (UnsupportedOperationException e) {
                throw new BindException("IPv6 is not available: " + e.getMessage());
            }
        }
    }

    /// Omits the addresses of a name that belong to other hosts, or to a disabled IP version.
    private static List<InetAddress> onThisHost(Address.Tcp address, List<InetAddress> all) throws IOException {
        if (all.size() == 1) {
            return all;
        }
        List<InetAddress> local = new ArrayList<>();
        for (InetAddress each : all) {
            if ((each instanceof Inet4Address && each.isLoopbackAddress())
                    || NetworkInterface.getByInetAddress(each) != null) {
                local.add(each);
            } else if (!each.isLoopbackAddress()) {
                LoggerFactory.getLogger(FailureLog.ADMISSION)
                        .warn(
                                "{} is not listened on at {}, because this host does not have that address",
                                address,
                                each.getHostAddress());
            }
        }
        return local.isEmpty() ? List.of(all.getFirst()) : local;
    }

    /// Returns whether a host is an IP address, and not a name.
    public static boolean isLiteral(String host) {
        try {
            InetAddress _ = InetAddress.ofLiteral(host);
            return true;
        } catch (IllegalArgumentException _) {
            return false;
        }
    }

    /// Returns whether this process can open IPv6 sockets.
    public static boolean hasIpv6() throws IOException {
        try (ServerSocketChannel _ = ServerSocketChannel.open(StandardProtocolFamily.INET6)) {
            return true;
        } catch (UnsupportedOperationException _) {
            return false;
        }
    }
}
