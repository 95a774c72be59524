package dev.lockstep.control;

import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.net.Inet4Address;
import java.net.InetAddress;
import java.nio.file.Path;
import java.util.List;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Candidate addresses, of which a server listens on the first that is free.
///
/// @param addresses at least one
record ListeningPlaces(List<Address> addresses) {
    private static final int PORT_MAX = 65535;

    /// Listens on one address.
    @FunctionalInterface
    interface Listening {
        /// Returns the address with the actual port.
        Address on(Address address) throws IOException;
    }

    /// Returns a range of TCP ports on a host.
    ///
    /// @param to the last port, or null for only one
    /// @param ipv4 whether to use IPv4; enabling one family disables the other unless it is enabled
    ///     too
    /// @param numeric whether the host must be an IP address
    /// @throws IllegalArgumentException if the arguments conflict
    static ListeningPlaces tcp(
            String host, int port, @Nullable Long to, @Nullable Boolean ipv4, @Nullable Boolean ipv6, boolean numeric)
            throws IOException {
        long last = to == null ? port : to;
        if (last < port || last > PORT_MAX) {
            throw new IllegalArgumentException(
                    "Parameter 'to' is %d: write a port from %d to %d".formatted(last, port, PORT_MAX));
        }
        if (numeric && !isLiteral(host)) {
            throw new IllegalArgumentException(
                    "'%s' is a host name, but numeric=on requires an IP address".formatted(host));
        }
        boolean four = ipv4 == null ? !Boolean.TRUE.equals(ipv6) : ipv4;
        boolean six = ipv6 == null ? !Boolean.TRUE.equals(ipv4) : ipv6;
        if (!four && !six) {
            throw new IllegalArgumentException("ipv4 and ipv6 cannot both be off");
        }
        String address = four && six ? host : ofFamily(host, four);
        return new ListeningPlaces(IntStream.rangeClosed(port, (int) last)
                .<Address>mapToObj(each -> new Address.Tcp(address, each))
                .toList());
    }

    /// Returns one Unix socket path.
    static ListeningPlaces unix(String path) {
        return new ListeningPlaces(List.of(new Address.Unix(Path.of(path))));
    }

    private static boolean isLiteral(String host) {
        try {
            InetAddress _ = InetAddress.ofLiteral(host);
            return true;
        } catch (IllegalArgumentException _) {
            return false;
        }
    }

    private static String ofFamily(String host, boolean four) throws IOException {
        return Stream.of(InetAddress.getAllByName(host))
                .filter(found -> found instanceof Inet4Address == four)
                .map(InetAddress::getHostAddress)
                .findFirst()
                .orElseThrow(() -> new IOException("%s has no %s address".formatted(host, four ? "IPv4" : "IPv6")));
    }

    /// Listens on the first free address.
    ///
    /// @throws IOException the error of the last address, if none is free
    Address listen(Listening server) throws IOException {
        for (Address address : addresses.subList(0, addresses.size() - 1)) {
            try {
                return server.on(address);
            } catch (IOException _) {
                // The next may be free.
            }
        }
        return server.on(addresses.getLast());
    }
}
