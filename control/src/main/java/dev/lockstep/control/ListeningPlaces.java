package dev.lockstep.control;

import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.IpFamilies;
import java.io.IOException;
import java.nio.file.Path;
import java.util.List;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;

/// Candidate addresses, of which a server listens on the first that is free.
///
/// @param addresses at least one
/// @param families the IP versions to use
record ListeningPlaces(List<Address> addresses, IpFamilies families) {
    private static final int PORT_MAX = 65535;

    /// Listens on one address.
    @FunctionalInterface
    interface Listening {
        /// Returns the address with the actual port.
        Address on(Address address, IpFamilies families) throws IOException;
    }

    /// Returns a range of TCP ports on a host.
    ///
    /// @param host empty for all addresses
    /// @param to the last port, or null for only one
    /// @param ipv4 whether to use IPv4; enabling one family disables the other unless it is enabled
    ///     too
    /// @param numeric whether the host must be an IP address
    /// @throws IllegalArgumentException if the arguments conflict
    static ListeningPlaces tcp(
            String host, int port, @Nullable Long to, @Nullable Boolean ipv4, @Nullable Boolean ipv6, boolean numeric) {
        long last = to == null ? port : to;
        if (last < port || last > PORT_MAX) {
            throw new IllegalArgumentException(
                    "Parameter 'to' is %d: write a port from %d to %d".formatted(last, port, PORT_MAX));
        }
        if (numeric && !IpFamilies.isLiteral(host)) {
            throw new IllegalArgumentException(
                    "'%s' is a host name, but numeric=on requires an IP address".formatted(host));
        }
        boolean four = ipv4 == null ? !Boolean.TRUE.equals(ipv6) : ipv4;
        boolean six = ipv6 == null ? !Boolean.TRUE.equals(ipv4) : ipv6;
        if (!four && !six) {
            throw new IllegalArgumentException("ipv4 and ipv6 cannot both be off");
        }
        String address = host.isEmpty() ? Address.Tcp.ANY_HOST : host;
        return new ListeningPlaces(
                IntStream.rangeClosed(port, (int) last)
                        .<Address>mapToObj(each -> new Address.Tcp(address, each))
                        .toList(),
                four && six ? IpFamilies.BOTH : four ? IpFamilies.IPV4 : IpFamilies.IPV6);
    }

    /// Returns one Unix socket path.
    static ListeningPlaces unix(String path) {
        return new ListeningPlaces(List.of(new Address.Unix(Path.of(path))), IpFamilies.BOTH);
    }

    /// Returns the first address, which is numeric if only one IP version is used.
    Address first() throws IOException {
        return families != IpFamilies.BOTH && addresses.getFirst() instanceof Address.Tcp(String host, int port)
                ? new Address.Tcp(families.resolve(host).getFirst().getHostAddress(), port)
                : addresses.getFirst();
    }

    /// Listens on the first free address.
    ///
    /// @throws IOException the error of the last address, if none is free
    Address listen(Listening server) throws IOException {
        for (Address address : addresses.subList(0, addresses.size() - 1)) {
            try {
                return server.on(address, families);
            } catch (IOException _) {
                // The next may be free.
            }
        }
        return server.on(addresses.getLast(), families);
    }
}
