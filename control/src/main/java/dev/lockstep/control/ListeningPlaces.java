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

/// Addresses of which a server takes the first that is free.
///
/// @param addresses at least one
record ListeningPlaces(List<Address> addresses) {
    private static final int PORT_MAX = 65535;

    /// Listens on one address.
    @FunctionalInterface
    interface Listening {
        /// Returns the address with the port that was taken.
        Address on(Address address) throws IOException;
    }

    /// The ports of a host from one to another.
    ///
    /// @param to the last, if there are several
    /// @param ipv4 whether to take an IPv4 address. To want one family is not to want the other
    /// @param numeric whether the host has to be an address, so that no name is looked up
    /// @throws IllegalArgumentException with one sentence if they contradict each other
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

    /// A socket's file.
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

    /// Listens on the first that is free.
    ///
    /// @throws IOException why the last cannot be had, if none can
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
